"""Drives the console in a real browser, against real members."""

import http.server
import json
import re
import tempfile
import threading

import pytest

from kvdtest import users
from kvdtest.cluster import Cluster, await_condition, fetch
from kvdtest.console import NARROW, POD, WIDE, Client
from kvdtest.environment import REPORT_SLOW_MEMBERS
from kvdtest.faults import start_with_disk_faults
from kvdtest.json_client import b64
from kvdtest.load import write_new_keys
from kvdtest.members import joiners
from kvdtest.printed import blocks

pytestmark = [pytest.mark.needs("chromium", "chromedriver"), pytest.mark.xdist_group("browser")]


MARKUP = "<img src=x onerror=alert(1)>"


class PrefixProxy(http.server.BaseHTTPRequestHandler):
    """Serves the client port of `server.member` below /proxy/."""

    def forward(self):
        if not self.path.startswith("/proxy/"):
            return self.send_error(404)
        body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        with Client(self.server.member) as client:
            headers = {name: value for name, value in self.headers.items() if name != "Host"}
            client.request(self.command, self.path.removeprefix("/proxy"), body or None, headers)
            response = client.getresponse()
            self.send_response_only(response.status)
            for name in "Content-Type", "Location":
                self.send_header(name, response.getheader(name, ""))
            self.end_headers()
            self.wfile.write(response.read())

    do_GET = do_POST = forward


@pytest.fixture(scope="module")
def browser():
    pytest.importorskip("selenium")
    from kvdtest.browser import Browser

    with Browser() as chromium:
        yield chromium


class Console:
    """The browser, and the cluster that it shows."""

    def __init__(self, stack, browser):
        self.stack = stack
        self.page = browser

    def start(self, *flags, members=1):
        """Returns the browser, the first member and a client of it."""
        self.cluster = self.stack.enter_context(Cluster(members, ["--bcrypt-cost=4", *flags])).start()
        self.stack.callback(self.page.get, "about:blank")
        member = self.cluster.members[0]
        return self.page, member, self.stack.enter_context(Client(member))

    def check_at_end(self):
        self.check_page()

    def check_page(self):
        """Checks what must hold in every state."""
        page = self.page
        # The log has script errors and violations of the Content-Security-Policy. Failed requests are expected.
        assert [entry for entry in page.get_log("browser") if entry["source"] != "network"] == []
        origins = page.evaluate("performance.getEntriesByType('resource').map(each => new URL(each.name).origin)")
        assert set(origins) <= {page.evaluate("location.origin")}
        assert page.texts("[onerror]") == []
        assert not re.search("undefined|NaN|object Object|[\u202e\x1b\ufffd]", page.texts("body")[0])
        for width in NARROW, WIDE:
            page.resize(width)
            too_wide = page.evaluate("""[...document.querySelectorAll('html, .card, div.scroll')]
                    .filter(each => each.scrollWidth > each.clientWidth).map(each => each.innerText.slice(0, 80))""")
            assert too_wide == [], f"at {width} px"

    def see_problems_of(self, member):
        def same():
            shown = self.page.texts(".verdict")[0].lower()
            problems = json.loads(fetch(member, "/cluster.json")[1])["problems"]
            texts = [problem.get(field, "") for problem in problems for field in ("summary", "next_step")]
            return all(text.replace("`", "").lower() in shown for text in texts)

        await_condition("the page to show the member's problems", same)
        self.check_page()


@pytest.fixture
def console(stack, browser):
    console = Console(stack, browser)
    yield console
    console.check_at_end()


def test_a_slow_disk_is_a_problem(console, new_cluster):
    cluster = new_cluster(1, [REPORT_SLOW_MEMBERS])
    ((member, disk),) = start_with_disk_faults(cluster).items()
    console.stack.callback(console.page.get, "about:blank")
    disk.begin("very-slow")
    write_new_keys(cluster)
    console.page.open(member)
    console.page.see(".verdict.warning", "Member m1 has a slow disk")
    console.page.see(".member", "Slow disk")


@pytest.mark.usefixtures("tolerate_slow_members")  # The page that is cut off keeps its last verdict.
def test_healthy_then_member_down_then_no_quorum_then_cut_off_and_back(console):
    page, m1, _ = console.start(members=3)
    _, m2, m3 = console.cluster.members
    page.open(m1)
    page.see(".verdict.good", "healthy", "3 of 3 voters up", "losing 1 voter")
    page.see(".member", "Leader", "Version", "Lag", "Memory", "Disk", "Sync", "% used", "Round trips")
    page.see("#events", "m3 started", "became leader at term")
    page.see(".backup", "Continuous backup is off")
    page.see(".chart svg")
    page.evaluate("document.querySelector('.chart svg').dispatchEvent(new PointerEvent('pointermove'))")
    page.see(".chart h3", "Latency at ")
    console.check_page()

    m3.kill()
    page.see(".verdict.warning", "m3 is down", "2 of 3 voters up", "Cannot tolerate")
    page.see(".member.critical", "m3", "Down")
    console.see_problems_of(m1)

    m2.kill()
    page.refresh()
    page.see(".verdict.critical", "1 of 3 voters up", "Quorum is lost")
    console.see_problems_of(m1)

    m1.kill()
    page.see("[role=alert]", "Lost connection", "The data below is from")
    page.see(".stale .member", "m1")
    for scheme in "dark", "light":
        page.use_scheme(scheme)
        assert page.faint_texts() == [], scheme
    console.check_page()

    console.cluster.start()
    page.see(".verdict.good", "healthy")
    assert page.texts("[role=alert], .stale") == []
    m1.kill()
    page.see(".stale .verdict", "is unknown", "was healthy")


def test_backup(console, stack):
    folder = stack.enter_context(tempfile.TemporaryDirectory())
    page, member, client = console.start(
        f"--backup-url=file://{folder}", "--backup-key-file=none", "--backup-interval=100ms"
    )
    revision = client.put("greeting")
    page.open(member)
    page.see(
        ".backup",
        "Not encrypted",
        f"Z, revision {revision} Restorable from 2",
        "backed up All Uploader m1",
        "Last verification 2",
    )


def test_alarm(console):
    page, member, client = console.start("--quota-backend-bytes=100000")
    await_condition(
        "a full store",
        lambda: b"space exceeded" in client.ask("/v3/kv/put", {"key": b64("k"), "value": b64("x" * 30000)}).read(),
    )
    page.open(member)
    page.see(".verdict.critical", "NOSPACE")
    page.see(".member", "Alarm NOSPACE")
    console.see_problems_of(member)


def test_the_admin_port_offers_only_the_cluster(console):
    page, member, _ = console.start()
    page.get(f"http://127.0.0.1:{member.admin_port}/#/keys")
    page.see(".member", "m1")
    page.see("footer", f"http://{member.endpoint}/ui/")
    assert page.texts("header nav a") == ["Cluster"]


def test_without_the_json_api(console):
    page, member, _ = console.start("--enable-grpc-gateway=false")
    page.open(member, "keys")
    page.see("main", "The JSON API is disabled")


def test_behind_a_proxy_with_a_path_prefix(console, stack):
    page, member, client = console.start()
    client.put("greeting")
    proxy = stack.enter_context(http.server.ThreadingHTTPServer(("127.0.0.1", 0), PrefixProxy))
    proxy.member = member
    threading.Thread(target=proxy.serve_forever).start()
    stack.callback(proxy.shutdown)
    page.get(f"http://127.0.0.1:{proxy.server_port}/proxy/")
    page.see(".member", "m1")
    page.click("Keys")
    page.see("#tree", "greeting")


def test_login_with_few_rights_and_expired_token(console):
    page, member, root = console.start()
    root.enable_users({"alice": ["a/", "z/"]})
    for name in "a/lock", "private/lock", "z/lock":
        root.campaign(name, "", TTL=3600)
    page.open(member)
    page.see(".member", "m1")
    page.click("Keys")
    page.type("user", "alice")
    page.type("password", "wrong\n")
    page.see("form", "Incorrect")
    console.check_page()
    page.log_in("alice")
    page.see("#tree")
    assert page.texts(".entry") == ["a/", "z/"]
    assert "secret" not in page.evaluate("JSON.stringify([sessionStorage, localStorage, location.href])")

    page.click("Watch")
    await_condition("a watcher for each range", lambda: "mvcc_watcher_total 2\n" in fetch(member, "/metrics")[1])
    root.put_many(["a/new", "private/new", "z/new"], "")
    page.see("#changes", "a/new", "z/new")
    assert "private" not in page.texts("main")[0]
    page.open(member, "keys?key=private/new")
    page.see("#value", "do not have permission")
    page.click("Activity")
    page.see("main", "root or kvd:observer")
    page.click("Leases")
    page.see("#locks", "a/lock", "z/lock", "owned by root")
    page.see("#leases tr", "a/lock", "owned by root")
    assert "private" not in page.texts("main")[0]

    root.call("auth/role/add", name="kvd:observer")
    root.call("auth/user/grant", user="alice", role="kvd:observer")
    page.click("Activity")
    page.see("main", "Slow requests")
    page.click("Leases")

    root.call("auth/user/changepw", name="alice", password="secret")  # Ends her token.
    page.see("form", "session has expired")
    page.log_in("root")
    page.see("#locks", "private/lock")
    page.click("Log out")
    page.see(".member", "m1")
    page.click("Keys")
    page.see("form", "Log in")


def test_kubernetes_objects(console):
    page, member, client = console.start()
    keys = client.put_kubernetes_objects()
    page.open(member, "keys?prefix=/registry/")
    page.see("#tree tr", "pods/ 8 ", "kB")
    for label in "pods/", "app1/", "r1-kvd-0":
        page.click(label)
    page.see("#value", POD, "kind: Pod", "name: r1-kvd-0", "namespace: app1")
    page.see(".actions [aria-disabled=true]", "Edit")
    page.click("Hex")
    page.see("pre", "000000 6b 38 73 00")
    console.check_page()
    for key in keys:
        page.open(member, f"keys?key={key}")
        page.see("#value", f"{key} ", '"kind": "APIService"' if "/apiservices/" in key else "kind: ")


def test_pages_and_the_prefix_box(console):
    page, member, client = console.start()
    client.put_many([f"many/{number:04}" for number in range(5000)], "value")
    page.open(member, "keys")
    page.see("#tree tr", "many/ 5,000 ≈")
    page.click("many/")
    page.click("Next page")
    page.see("#tree", "0100", "0199")
    assert len(page.texts(".entry")) == 100
    page.type("prefix", "many/432\n")
    page.see("#tree", "4320", "4329")
    assert len(page.texts(".entry")) == 10
    page.back()
    page.see("#tree", "0100")


def test_hostile_keys_values_and_names(console, stack):
    page, member, root = console.start("--warning-unary-request-duration=1us", f"--max-key-bytes={2**20}")
    user = MARKUP + "\u202e" + "u" * 200
    root.enable_users({user: ["<"]})
    cases = [  # A key and its value, then how the page shows them.
        (MARKUP, f"</pre>{MARKUP}", MARKUP, f"</pre>{MARKUP}"),
        (b"bad\xff\xc0\x80\xed\xa0\x80", b"\xfe\x00", r"bad\xff\xc0\x80\xed\xa0\x80", "fe 00"),
        ("bidi\u202e\x1b\n", "a\u202eb", r"bidi\xe2\x80\xae\x1b\x0a", r"a\xe2\x80\xaeb"),
        ("grüße?a=%41&b#\\x41", json.dumps(["\u202e"], ensure_ascii=False), r"grüße?a=%41&b#\x41", "["),
        ("z" * 2**20, "of the long key", "z" * 100, "of the long key"),
        ("long value", "v" * 2**20, "long value", "v" * 1000),
    ]
    for key, value, _, _ in cases:
        root.put(key, value)
    page.open(member, "keys")
    page.log_in("root")
    for _, _, key, value in cases:
        page.click(key)
        page.see("#value", key, value)
        console.check_page()
    page.see("#value", "truncated")
    page.find_element("name", "escaped").click()
    page.type("prefix", "bad\\xff\n")
    page.see(".path", r"bad\xff")
    assert page.texts(".entry") == [cases[1][2]]

    root.campaign(user, user, TTL=3600)
    page.click("Leases")
    page.see("#locks", MARKUP)
    console.check_page()
    page.click("Activity")
    client, watcher = (stack.enter_context(Client(member, user)) for _ in range(2))
    stack.enter_context(watcher.watch(user))  # It lags, because nothing reads its events.

    def in_all_lists():
        client.put(user, "x" * 500000)
        lists = page.texts("#prefixes, #clients, #slow, #lagging")
        return sum(MARKUP + r"\xe2\x80\xae" in text for text in lists) == 4

    await_condition("the user's name in all lists", in_all_lists)


def test_hostile_member_name(console, new_cluster, stack):
    cluster = new_cluster(1)
    member = cluster.members[0]
    member.name = "<b>bold\u202e" + "m" * 50
    cluster.start()
    stack.callback(console.page.get, "about:blank")
    console.page.open(member)
    console.page.see(".member h3", r"<b>bold\xe2\x80\xae")
    assert console.page.texts("b") == []


def test_keys_are_taken_as_typed_unless_the_user_asks_for_escapes(console):
    page, member, client = console.start()
    page.open(member, "keys")
    for key in r"/win/build\x64\out", r"/win/build\x86/out":
        page.press("New key")
        page.type("name", key)
        page.type("text", key)
        page.press("Review", "Create")
        page.see("#saved", f"Created {key}")
        assert client.get(key) == (key.encode(), 0)
    page.type("prefix", "/win/\n")
    page.see("#tree", r"build\x64\out")
    page.type("text", "d\\x64\n")
    page.see("#tree", "Searched")
    assert (page.texts(".entry"), page.texts(".escaped")) == ([r"/win/build\x64\out"], [])

    page.press("New key")
    page.type("name", r"/win/build\x86/out")
    page.find_element("name", "nameEscaped").click()
    page.press("Review", "Create")
    page.see("#saved .escaped", r"/win/build\x86/out")
    page.press("New key")  # The form begins with the binary directory.
    page.find_element("name", "name").send_keys("2")
    console.check_page()
    page.press("Review", "Create")
    page.see("#saved", r"/win/build\x86/2")
    assert client.get(b"/win/build\x86/out") == client.get(b"/win/build\x86/2") == (b"", 0)
    page.click("All keys")
    await_condition("the root", lambda: page.texts(".path a") == ["All keys"])
    page.type("prefix", "/win/build\\x86/\n")
    page.see(".path", r"build\x86/")
    assert (page.texts(".entry"), page.texts(".path .escaped")) == (["out"], [])


def test_ordinary_text_is_shown_as_text_and_hidden_characters_are_not(console):
    page, member, client = console.start()
    scotland = "🏴" + "".join(chr(0xE0000 + ord(letter)) for letter in "gbsct\x7f")
    ordinary = f"❤\ufe0f 👩🏽\u200d💻 🏳\ufe0f\u200d🌈 1\ufe0f\u20e3 {scotland} می\u200cخواهم API\u200cها \u06dd١ ශ්\u200dරී"
    hidden = ["ad\u200dmin", "a\u200cb", "a\ufe0f", "1\u200d2", "می\u202eخ", "🏴\U000e0061\U000e007f", "❤\ufe0f\ufe0f"]
    client.put(ordinary, ordinary)
    client.put("hidden", " ".join(hidden))
    page.open(member, "keys")
    page.click("❤")
    page.see("#value h2", ordinary)
    assert page.texts("#value pre") == [ordinary]
    page.press("Edit")
    assert page.evaluate("[document.forms[0].text.value, document.forms[0].escaped.checked]") == [ordinary, False]
    page.press("Cancel")
    page.click("hidden")
    page.see("#value h2", "hidden")
    assert ["\\x" in word for word in page.texts("#value pre")[0].split()] == [True] * len(hidden)


def test_a_key_shows_its_remaining_ttl(console):
    page, member, client = console.start()
    client.call("lease/grant", ID=7, TTL=71 * 3600 + 1800)
    client.put("leased", lease=7)
    client.call("kvd/kv/putwithttl", key=b64("expiring"), ttl_seconds=10 * 86400)
    client.put("permanent")
    for key, left in ("leased", "2 days 23 h"), ("expiring", " days"):
        page.open(member, f"keys?key={key}")
        page.see("#value", key, "Time left", left)
    page.click("permanent")
    page.see("#value h2", "permanent")
    assert "Time left" not in page.texts("#value")[0]


def test_activity_names_the_port_of_a_writer_next_to_a_busier_reader(console, stack):
    page, member, writer = console.start()
    reader = stack.enter_context(Client(member))
    page.open(member, "activity?by=writes")

    def named():
        writer.put("/written/key")
        for _ in range(10):
            reader.get("/read/key")
        top = page.texts("#clients tbody tr:first-child")
        return top and f"from port {writer.sock.getsockname()[1]} /written/" in top[0]

    await_condition("the writer's port and prefix at the top", named)


def test_versions_and_their_differences(console):
    page, member, client = console.start()
    same = {f"field{number}": number for number in range(20)}
    revisions = [client.put("config", json.dumps({"a": n, **same, "z": n})) for n in (1, 2, 3)]
    page.open(member, "keys?key=config")
    page.see("#value", "3 (latest)", '"a": 3')
    page.click("Diff")
    page.see("#value", "From version 2 to version 3", "14 unchanged lines")
    assert page.texts("del, ins") == ['- "a": 2,', '+ "a": 3,', '- "z": 2', '+ "z": 3']
    page.click("Older")
    page.see("#value", "From version 1 to version 2")
    console.check_page()
    page.click("Older")
    page.see("#value", "first version")
    client.call("kv/compaction", revision=revisions[1])
    page.click("Newer")
    page.see("#value", "Version 2", "compacted")


def test_create_edit_delete_and_undo_never_overwrite_an_unseen_change(console):
    page, member, client = console.start()
    page.open(member, "keys")
    page.press("New key")
    page.type("name", "k")
    page.type("text", '["ü", 1]')
    page.press("Review")
    assert (page.texts("del, ins"), client.get("k")) == (['+ ["ü", 1]'], None)
    client.put("k", MARKUP)
    page.press("Create")
    page.see("#editor", "Conflict", f"- {MARKUP}")
    assert client.get("k") == (MARKUP.encode(), 0)
    console.check_page()
    page.press("Apply anyway", "Edit")
    assert client.get("k") == ('["ü", 1]'.encode(), 0)

    page.type("text", '["ü", 2')
    page.press("Review")
    page.see("#editor", "JSON object or array, but")
    assert page.texts("mark") == ["1]", "2"]
    page.press("Save", "Undo")
    client.put("k", "theirs")
    page.press("Save")
    page.see("#editor", "Conflict", "- theirs", '+ ["ü", 1]')
    page.press("Cancel")
    page.see("#value", "theirs")

    page.press("Delete", "Delete", "Undo")
    assert client.get("k") is None
    client.call("kv/compaction", revision=client.put("other"))
    page.press("Create")
    page.see("#saved", "Created k")
    assert client.get("k") == (b"theirs", 0)


def test_a_conflict_stays_visible_after_going_back_to_editing(console):
    page, member, client = console.start()
    client.put("k", "old")
    page.open(member, "keys?key=k")
    page.press("Edit")
    page.type("text", "mine")
    page.press("Review", "Back to editing", "Review")
    assert "Conflict" not in page.texts("#editor")[0]
    client.put("k", "theirs")
    page.press("Save")
    page.see("#editor", "Conflict")
    page.press("Back to editing")
    page.see("#editor", "Edit k", "Conflict")
    page.press("Review")
    page.see("#editor", "Conflict", "- theirs", "+ mine")
    page.press("Apply anyway", "Dismiss")
    assert client.get("k") == (b"mine", 0)


def test_data_without_a_quorum_is_marked_as_stale(console):
    page, member, client = console.start(members=2)
    client.put("k", "v")
    page.open(member, "keys?key=k")
    page.see("#value", "(latest)")
    assert "stale" not in page.texts("main")[0]
    console.cluster.members[1].kill()
    page.see("#value", "(may be stale)")
    page.click("Leases")
    page.see("main", "Locks and elections", "may be stale")


@pytest.mark.parametrize("ending", ["logout", "expiry"])
def test_the_next_user_sees_nothing_of_an_unsaved_edit(console, ending):
    page, member, root = console.start()
    root.enable_users({"alice": ["a/"], "bob": ["b/"]})
    root.put("a/k", "stored")
    page.open(member, "keys?key=a/k")
    page.log_in("alice")
    page.press("Edit")
    page.type("text", "draft")
    # WebDriver always confirms the browser's "Leave site?" dialog, so record whether it would appear.
    page.execute_script("""addEventListener('beforeunload', event => sessionStorage.atExit =
            JSON.stringify([event.defaultPrevented, document.getElementById('console').innerHTML]))""")
    if ending == "logout":
        page.click("Log out")
        page.see(".member", "m1")
    else:
        root.call("auth/user/changepw", name="alice", password="secret")  # Ends her token.
        page.log_in("bob")
    assert json.loads(page.evaluate("sessionStorage.atExit")) == [False, ""]


def test_an_edit_keeps_all_other_bytes_and_the_lease_and_survives_a_lost_response(console):
    page, member, client = console.start()
    value = bytes(range(256)) + "\r\n\\x41\\\0ü\ufeff\ufffd".encode()
    client.call("lease/grant", ID=7, TTL=3600)
    client.put(b"\xff", value, lease=7)
    page.open(member, "keys?key=%ff")
    page.press("Edit")
    page.find_element("name", "text").send_keys("!")
    page.execute_script("""const send = fetch;
            fetch = (url, options) => !url.endsWith('/txn') ? send(url, options)
              : send(url, options).then(() => { fetch = send; throw new Error(); });""")
    page.press("Review", "Save")
    page.see("#editor", "may have been applied")
    page.press("Try again")
    page.see("#value", "Version 2")
    assert client.get(b"\xff") == (value + b"!", 7)

    page.press("Delete", "Delete", "Undo", "Create", "Undo")
    assert client.get(b"\xff") == (value + b"!", 7)
    page.press("Delete", "Undo")
    client.call("lease/revoke", ID=7)
    page.press("Create", "Create without a lease", "Dismiss")
    assert client.get(b"\xff") == (value + b"!", 0)


def test_a_change_needs_the_rights_of_the_user_and_survives_a_new_login(console):
    page, member, root = console.start()
    root.enable_users({"alice": ["a/"]})
    page.open(member, "keys")
    page.log_in("alice")
    page.press("New key")
    page.type("name", "b/k")
    page.type("text", "typed")
    page.press("Review", "Create")
    page.see("#editor", "rejected", "read and write permission")
    page.press("Back to editing")
    page.type("name", "a/k")
    root.call("auth/user/changepw", name="alice", password="secret")  # Ends her token.
    page.log_in("alice")
    page.press("Review", "Create", "Dismiss")
    assert (root.get("a/k"), root.get("b/k")) == ((b"typed", 0), None)


def test_search_and_restore_an_old_version_of_a_deleted_key(console):
    page, member, client = console.start()
    client.put_many(["a/Shop/1", "b/other"], "")
    for value in "first life", "second life":
        client.put("c/workshop", value)
        client.call("kv/deleterange", key=b64("c/workshop"))
    page.open(member, "keys")
    page.type("text", "shop\n")
    page.see("#tree", "Searched")
    assert page.texts(".entry") == ["a/Shop/1"]
    page.press("Deleted")
    page.click("c/workshop")
    page.see("#value", "deleted at revision 6", "second life")
    page.press("Older")
    page.see("#value", "deleted at revision 4", "first life")
    page.press("Restore this version", "Create")
    page.see("#tree", "No deleted key matches")
    assert client.get("c/workshop") == (b"first life", 0)


def test_a_flag_makes_even_an_open_page_read_only(console):
    page, member, client = console.start()
    client.put("k", "kept")
    page.open(member, "keys?key=k")
    page.press("Delete")
    member.stop()
    member.start("--console-read-only")
    member.await_log("ready to serve client requests", times=2)
    await_condition("the page to reconnect", lambda: not page.texts(".cut-off, .notice"))
    page.press("Delete")
    page.see("#editor", "The console is read-only")
    page.press("Cancel")
    page.see("main", "Read-only", "kept")
    assert not {"New key", "Edit", "Delete"} & set(page.texts("button"))


def test_live_changes_survive_a_flood(console):
    page, member, client = console.start("--max-request-bytes=4000000")
    page.open(member, "keys?prefix=live/")
    page.click("Watch")
    page.see("#changes", "Watching")
    for key in "live/a", "other", "live/a":
        client.put(key)
    client.call("kv/deleterange", key=b64("live/a"))
    page.see("#changes", "Deleted")
    assert page.texts("#changes .badge") == ["Deleted", "Updated", "Created"]

    # One transaction exceeds the page's limit for a refresh, however slow the machine is.
    client.put_many([f"live/{number}" for number in range(100)], "x" * 20_000)
    page.see("#changes", "some changes are not shown")
    await_condition("new changes", lambda: client.put("live/after") and "live/after" in page.texts("#changes")[0])
    assert len(page.texts("#changes tbody tr")) == 50
    console.check_page()
    page.click("Cluster")
    await_condition("the watch to end", lambda: "mvcc_watcher_total 0\n" in fetch(member, "/metrics")[1])


def test_a_refresh_keeps_focus_input_selection_and_scrolling(console):
    page, member, client = console.start()
    client.put("m", "line\n" * 500)
    page.open(member, "keys?key=m")
    page.type("prefix", "half typed")
    page.execute_script("""document.querySelector('.entry').focus();
            const value = document.querySelector('pre');
            value.scrollTop = 300;
            getSelection().setBaseAndExtent(value.firstChild, 0, value.firstChild, 4);""")
    client.put("a new first row")
    page.see("#tree", "a new first row")
    state = page.evaluate("""[document.activeElement.innerText, document.querySelector('input').value,
            String(getSelection()), document.querySelector('pre').scrollTop]""")
    assert state == ["m", "half typed", "line", 300]


def test_leases_and_locks(console):
    page, member, client = console.start()
    holder = 0x7FFFFFFFFFFFFF01  # A JavaScript number would round it.
    client.campaign("jobs/leader", "first", ID=str(holder), TTL=3600)
    client.campaign("jobs/leader", "second", ID=0xABC, TTL=3600)
    client.put("services/web", "address", lease=0xABC)
    page.open(member, "leases")
    page.see("#locks tr", "jobs/leader", f"Holder first lease {holder:x}", "Waiting second lease abc")
    page.see("#leases tr", "abc", "services/web", " of 60 min")
    console.check_page()
    client.call("lease/revoke", ID=str(holder))
    page.see("#locks", "Holder second")
    page.click("services/web")
    page.see("#value", "address", "Lease abc", "Time left", " min")


def test_a_full_quota_is_a_problem_and_shows_its_refusals(console):
    page, member, client = console.start()
    console.cluster.kvctl("quota", "set", "/<b>/", "--keys=2", "--bytes=1MB")
    client.put_many(["/<b>/1", "/<b>/2"], "value")
    console.cluster.kvctl("put", "/<b>/3", "value", check=False)
    page.open(member)
    page.see("main", "/<b>/ uses 100% of its quota")
    page.open(member, "activity")
    page.see("#quotas tbody tr", "/<b>/", "150 B of 1", "2 of 2")
    assert page.texts("#quotas [data-label=Rejected]") == ["1"]


def test_activity_names_the_one_of_fifty_clients_that_floods_a_prefix(console, stack):
    page, member, _ = console.start(members=3)
    clients = [
        stack.enter_context(Client(console.cluster.members[n % 3], address=f"127.0.1.{n + 1}")) for n in range(50)
    ]
    page.open(member, "activity")

    def named():
        for number, client in enumerate(clients):
            client.call("kv/range", key=b64(f"/apps/app{number}/config"))
            for item in range(4):
                clients[37].put(f"/apps/flood/{number}-{item}")
        top = page.texts(":is(#prefixes, #clients) tbody tr:first-child")
        return len(top) == 2 and all("/apps/flood/" in row and "127.0.1.38" in row for row in top)

    await_condition("the prefix and the client at the top of both lists", named)


def test_a_standby_has_its_role_and_does_not_count_as_a_voter(console, stack):
    cluster = stack.enter_context(joiners(4, flags=["--max-voters=3", "--standby-learners"])).start()
    stack.callback(console.page.get, "about:blank")
    console.page.open(cluster.members[3])
    console.page.see(".member", "m4", "Standby", "Lag")
    console.page.see(".quorum", "3 of 3 voters up")


def test_a_page_watches_over_websocket_only_if_its_origin_is_allowed(browser, new_cluster, stack):
    cluster = new_cluster(1, ["--bcrypt-cost=4"])
    site = stack.enter_context(http.server.ThreadingHTTPServer(("127.0.0.1", 0), PrefixProxy))
    threading.Thread(target=site.serve_forever, daemon=True).start()
    stack.callback(site.shutdown)
    stack.callback(browser.get, "about:blank")
    member, allowed = cluster.members[0], f"http://127.0.0.1:{site.server_port}"
    cluster.flags.append(f"--cors={allowed}")
    root = users.Client(cluster.start().members[0]).enable()
    example = blocks("docs/reference/api.md", "WebSocket")[0].replace("localhost:2379", member.endpoint)

    def run_at(url):
        browser.get(url)
        prelude = "const token = arguments[0], console = {log: each => heard.push(each)}; window.heard = [];"
        browser.execute_script(f"{prelude} {example} socket.onerror = () => heard.push('refused');", root.token)
        return await_condition("a message", lambda: browser.evaluate("heard"))[0]

    assert run_at(f"http://127.0.0.1:{member.admin_port}/version") == "refused"
    assert "403" in str(browser.get_log("browser"))
    assert run_at(allowed)["result"]["created"]
    root.do("KV/Put", key="foo", value="bar")
    await_condition("the event", lambda: b64("bar") in str(browser.evaluate("heard")))
