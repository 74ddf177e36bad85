"""Tests the users of --auth-users-file."""

import json

import pytest
from google.protobuf.message import Message

from kvdtest.cluster import Holder, await_condition, fetch
from kvdtest.users import ANONYMOUS, DENIED, INVALID, Client

SHOP = {"readwrite": ["/shop/"], "read": ["/config/"]}
REFUSED = "this member runs with --auth-users-file"


def replace(path, text):
    path.with_suffix(".new").write_text(text)
    path.with_suffix(".new").rename(path)


def declare(members, **users):
    """Gives the members these users. A new user gets the password NAME-password."""
    for member in members:
        for name in users:
            if not (member.folder / name).exists():
                replace(member.folder / name, f"{name}-password\n")
        entries = {name: {"password-file": str(member.folder / name), **fields} for name, fields in users.items()}
        replace(member.folder / "users", json.dumps(entries))


def start(members, login=True):
    for member in members:
        replace(member.folder / "root", "root-password")
        flags = [f"--auth-root-password-file={member.folder / 'root'}"] if login else []
        member.start("--bcrypt-cost=4", f"--auth-users-file={member.folder / 'users'}", *flags)


def await_ready(members):
    await_condition("readiness", lambda: all(fetch(member, "/readyz")[0] == 200 for member in members))


def started(cluster, **users):
    """Starts the cluster with these users, and returns a client for root."""
    declare(cluster.members, **users)
    start(cluster.members)
    await_ready(cluster.members)
    root = Client(cluster.members[0]).login("root")
    await_users(root, *users)
    return root


def await_users(root, *names):
    def listed():
        answer = root.ask("Auth/UserList")
        return isinstance(answer, Message) and set(answer.users) - {"root"} == set(names)

    await_condition(f"the users {names}", listed)


def status(cluster):
    result = cluster.kvctl("status", "--user=root:root-password", check=False)
    return result.stdout + result.stderr


def await_warning(cluster, text):
    return await_condition(f"the warning {text!r}", lambda: text in (shown := status(cluster)) and shown)


def move_leader(root, target):
    def leads():
        answer = root.at(target).do("Maintenance/Status")
        for member in target.cluster.members:
            root.at(member).ask("Maintenance/MoveLeader", targetID=answer.header.member_id)
        return answer.leader == answer.header.member_id

    await_condition(f"{target.name} to lead", leads)


@pytest.mark.core
def test_declared_users_get_and_lose_their_rights(new_cluster, stack):
    cluster = new_cluster(1)
    cluster.flags.append(f"--audit-log={cluster.folder / 'audit'}")
    root = started(cluster, shop=SHOP, oncall={"roles": ["kvd:observer"]})
    root.login("oncall").do("/kvd.v1.Admin/Activity")
    shop = root.login("shop")
    assert shop.ask("KV/Put", key="/config/a") == shop.ask("KV/Range", key="/shopping") == DENIED
    watch = stack.enter_context(shop.open("Watch/Watch", {"create_request": {"key": "/config/a"}}))
    assert not watch.read_answer().canceled
    assert "auth-users-file" not in status(cluster)

    declare(cluster.members, shop={"readwrite": ["/shop/"]})
    assert watch.read_answer().cancel_reason == DENIED
    shop.do("KV/Put", key="/shop/a")
    replace(root.member.folder / "users", "shop: {readwrite: [/shop/]}")
    await_condition("the end of the token", lambda: shop.ask("KV/Put", key="/shop/a") == INVALID)
    assert "no password user" in root.ask("Auth/Authenticate", name="shop", password="shop-password")

    declare(cluster.members)
    await_users(root)
    assert root.do("Auth/RoleList").roles == ["kvd:observer", "root"]
    root.member.await_log(r'audit: .* declare user "shop" with password=new .* read=\["/config/"\]: done')
    audit = cluster.folder / "audit"
    await_condition("the audit line", lambda: r"remove declared user \"shop\"" in audit.read_text())
    assert "shop-password" not in root.member.log()


def test_a_password_file_may_hold_only_a_hash(new_cluster):
    def set_hash(password):
        hashed = cluster.kvctl("hash-password", "--interactive=false", stdin=password).stdout
        replace(root.member.folder / "shop", hashed)
        await_condition("the new password", lambda: accepts(password))
        return hashed.strip()

    def accepts(password):
        return isinstance(root.ask("Auth/Authenticate", name="shop", password=password), Message)

    cluster = new_cluster(1)
    root = started(cluster, shop=SHOP)
    shop = root.login("shop")
    hashed = set_hash("second")
    assert shop.ask("KV/Put", key="/shop/a") == INVALID
    assert not any(map(accepts, ["shop-password", hashed, hashed.removeprefix("password-hash:")]))

    replace(root.member.folder / "shop", hashed.replace("$10$", "$31$"))
    root.member.await_log("a bcrypt hash with a cost of at most 14")
    assert accepts("second")
    assert "72 bytes" in cluster.kvctl("hash-password", "--interactive=false", stdin="x" * 73, check=False).stderr


@pytest.mark.parametrize("change", ["removal", "password"])
def test_a_leader_with_old_files_does_not_bring_a_login_back(new_cluster, change):
    cluster = new_cluster(3)
    root = started(cluster, shop=SHOP)
    *updated, late = cluster.members
    move_leader(root, updated[0])
    for member in updated:
        replace(*((member.folder / "users", "{}") if change == "removal" else (member.folder / "shop", "second")))
    old = {"name": "shop", "password": "shop-password"}
    await_condition("the change", lambda: "authentication failed" in str(root.ask("Auth/Authenticate", **old)))
    revision = root.do("Auth/AuthStatus").authRevision
    move_leader(root, late)
    assert "shop" not in await_warning(cluster, "differ from the leader's on: m1, m2")

    # After this further change, the revision shows that there was no other one.
    declare(cluster.members, last={})
    await_users(root, "last")
    assert root.do("Auth/AuthStatus").authRevision == revision + 1


def test_a_restart_with_200_users_changes_nothing(new_cluster):
    cluster = new_cluster(3)
    users = {f"user{number}": SHOP for number in range(200)}
    root = started(cluster, **users)
    client = root.login("user199")
    revision = root.do("Auth/AuthStatus").authRevision
    for member in cluster.members:
        member.kill()
    start(cluster.members)
    await_ready(cluster.members)
    declare(cluster.members, **users, last={})  # Shows when the leader has compared all passwords.
    await_users(root, *users, "last")
    assert root.do("Auth/AuthStatus").authRevision == revision + 1
    client.do("KV/Put", key="/shop/a")


def test_a_missing_password_holds_no_other_change_back(new_cluster):
    cluster = new_cluster(1)
    root = started(cluster, shop=SHOP, gone={})
    replace(root.member.folder / "newcomer", "")
    declare(cluster.members, shop={"password-file": "/missing/shop", "readwrite": ["/new/"]}, newcomer={})
    await_users(root, "shop")
    root.login("shop").do("KV/Put", key="/new/a")
    assert "shop" not in await_warning(cluster, "a password file listed in --auth-users-file is missing")


def test_a_user_is_not_taken_over_without_its_password(new_cluster):
    cluster = new_cluster(1)
    root = started(cluster, gone={})
    root.add_user("manual")
    declare(cluster.members, manual={"password-file": "/missing"})
    await_users(root, "manual")
    assert "kvd:declared:manual" not in root.do("Auth/UserGet", name="manual").roles


def test_a_member_waits_for_its_users_but_not_for_ever(new_cluster):
    (member,) = members = new_cluster(1).members
    declare(members, shop={"password-file": "/missing"})
    start(members)
    await_condition("the check to fail", lambda: "[-]declared_users" in fetch(member, "/readyz?verbose")[1])
    await_ready(members)


def test_an_invalid_file_changes_nothing_and_fails_no_start(new_cluster):
    cluster = new_cluster(1)
    root = started(cluster, shop=SHOP)
    for text, error in {
        "": "must be a map of at most",
        "{": "not valid YAML",
        "root: {}": "neither empty nor root",
        "shop:": "must be a map such as",
        "shop: {read: ['']}": "non-empty string",
        "shop: {read: /a/}": "must be a list",
        "shop: {roles: [admin]}": "roles may contain only",
        "shop: {password: x}": "expected password-file",
        "{shop: {}, shop: {}}": 'duplicate key "shop"',
        "shop:\n  read: [/a/]\n  read: [/b/]": 'line 3: duplicate key "read"',
        "shop:\n  read: [/a/]\n  readwrite:": "line 3: user .shop.: readwrite must be a list",
    }.items():
        replace(root.member.folder / "users", text)
        root.member.await_log(error)
    root.member.stop()
    start(cluster.members)
    await_ready(cluster.members)
    assert "shop" not in await_warning(cluster, "--auth-users-file is invalid")
    root.login("shop").do("KV/Put", key="/shop/a")


def test_the_api_changes_declared_users_only_without_the_file(new_cluster):
    cluster = new_cluster(1)
    root = started(cluster)
    for name in "shop", "eve":
        root.add_user(name)
    shop, role = root.login("shop"), "kvd:declared:shop"
    declare(cluster.members, shop=SHOP)
    await_condition("the takeover", lambda: root.do("Auth/UserGet", name="shop").roles == [role])
    shop.do("KV/Put", key="/shop/a")
    changes = {
        "UserGrantRole": {"user": "eve", "role": role},
        "UserChangePassword": {"name": "shop", "password": "other"},
        "RoleAdd": {"name": "kvd:declared:eve"},
        "RoleGrantPermission": {"name": role, "perm": {"key": "secret"}},
        "RoleRevokePermission": {"role": role, "key": "/shop/", "range_end": "/shop0"},
        "UserRevokeRole": {"name": "shop", "role": role},
    }
    for method, request in {**changes, "UserDelete": {"name": "shop"}, "RoleDelete": {"role": role}}.items():
        assert REFUSED in root.ask(f"Auth/{method}", **request)

    (root.member.folder / "users").unlink()
    await_warning(cluster, "declared users exist, but")
    for method, request in changes.items():
        root.do(f"Auth/{method}", **request)
    declare(cluster.members, shop=SHOP)
    await_condition("the correction", lambda: root.do("Auth/UserGet", name="eve").roles == ["eve"])
    root.login("shop").do("KV/Put", key="/shop/a")
    assert root.login("shop").ask("KV/Range", key="secret") == DENIED


def test_no_file_and_no_users_are_silent(new_cluster):
    cluster = new_cluster(3)
    declare(cluster.members[:2])
    start(cluster.members, login=False)
    await_ready(cluster.members)
    assert "auth-users-file" not in status(cluster) + "".join(member.log() for member in cluster.members)
    assert Client(cluster.leader()).do("Auth/AuthStatus").authRevision == 1


def test_an_application_keeps_working_if_the_login_is_enabled_last(new_cluster, stack):
    cluster = new_cluster(3)
    declare(cluster.members, shop=SHOP)
    start(cluster.members, login=False)
    await_warning(cluster, "users are declared, but authentication is disabled")
    first, _, last = cluster.members
    user = "--user=shop:shop-password"
    lease = cluster.kvctl(user, "lease", "grant", "600").stdout.split()[1]
    watch = stack.enter_context(Holder(cluster, user, "watch", "/shop/a", "--rev=1", endpoints=first.endpoint))

    def write(value):
        cluster.kvctl(user, "put", "/shop/a", value, f"--lease={lease}")
        assert [watch.line() for _ in range(3)] == ["PUT\n", "/shop/a\n", f"{value}\n"]

    write("before")
    last.stop()
    start([last])
    await_condition("the login", lambda: Client(first).ask("KV/Range", key="/shop/a") == ANONYMOUS)
    write("after")
