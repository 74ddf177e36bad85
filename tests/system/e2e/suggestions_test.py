"""A command that kvctl suggests reaches the same cluster as the command that suggested it."""

import re
import shlex
import subprocess

from kvdtest.cluster import await_condition
from kvdtest.environment import BIN
from kvdtest.users import Client


def suggested(text, command):
    found = re.search(f'[`"]kvctl ({command}[^`"]*)[`"]', text)
    return found and shlex.split(found[1])


def test_suggestions_without_a_quorum_name_the_endpoint(new_cluster):
    cluster = new_cluster(2).start()
    survivor, lost = cluster.members
    lost.kill()

    def advice():
        return suggested(cluster.kvctl("status", endpoints=survivor.endpoint, check=False).stderr, "recover plan")

    words = await_condition("the advice", advice)
    assert f"--endpoints={survivor.endpoint}" in words

    def step():
        return suggested(subprocess.check_output([BIN / "kvctl", *words], text=True), "member add")

    assert f"--endpoints={survivor.endpoint}" in await_condition("the plan's last step", step)


def test_suggestions_keep_the_user_but_never_show_a_password(new_cluster):
    cluster = new_cluster(1, ["--bcrypt-cost=4"]).start()
    Client(cluster.members[0]).enable()
    file = cluster.folder / "it's a file"
    file.write_text("root-password")
    for flags, repeated in [
        (["--user=root:root-password", "--context="], ["--user=root", "--context="]),
        (["--user=root", "--password=root-password"], ["--user=root"]),
        (["--user=root", "--password-command=echo root-password"], ["--user=root"]),
        (["--user=root", f"--password-file={file}"], ["--user=root", f"--password-file={file}"]),
    ]:
        # The server words this error, and knows nothing about kvctl's flags.
        error = cluster.kvctl("quota", "remove", "none/", *flags, check=False).stderr
        words = suggested(error, "quota list")
        assert sorted(words[2:]) == sorted([f"--endpoints={cluster.endpoints}", *repeated])
    subprocess.run([BIN / "kvctl", *words], check=True)


def test_values_are_not_mistaken_for_suggestions(new_cluster):
    cluster = new_cluster(1).start()
    cluster.kvctl("put", "k", "see `kvctl status`")
    assert cluster.kvctl("get", "k").stdout == "see `kvctl status`"


def test_advice_for_an_administrator_lacks_the_credentials_of_the_refused_user(new_cluster):
    cluster = new_cluster(1, ["--bcrypt-cost=4"]).start()
    cluster.kvctl("quota", "set", "/shop/", "--keys=1")
    cluster.kvctl("user", "add", "cart:secret", "--prefix=/shop/")
    Client(cluster.members[0]).enable()
    cluster.kvctl("--user=cart:secret", "put", "/shop/1", "v")
    error = cluster.kvctl("--user=cart:secret", "put", "/shop/2", "v", check=False).stderr
    assert "kvctl quota set" in error
    assert "--user" not in error
