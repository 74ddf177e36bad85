"""Tests `watch` of kvctl and etcdctl: events of the past, compaction, and members that restart.

It also uses every etcdctl that it finds.
"""

import contextlib
import subprocess

import pytest

from kvdtest.cluster import await_condition
from kvdtest.environment import BIN
from kvdtest.programs import etcd_programs
from kvdtest.protos import etcd
from kvdtest.users import Client


def programs():
    """kvctl, and each etcdctl in PATH."""
    return [str(BIN / "kvctl"), *etcd_programs("etcdctl").values()]


class Watch:
    """A running `watch` command. Its output and its errors go to files."""

    def __init__(self, program, endpoint, folder, *arguments):
        self.output = folder / f"watch-{id(self)}"
        self.errors = folder / f"watch-{id(self)}-errors"
        with open(self.output, "wb") as output, open(self.errors, "wb") as errors:
            self.process = subprocess.Popen(
                [program, f"--endpoints={endpoint}", "watch", *arguments],
                stdin=subprocess.DEVNULL,
                stdout=output,
                stderr=errors,
                env={"ETCDCTL_API": "3", "PATH": "/usr/bin:/bin"},
            )

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.process.kill()
        self.process.wait()

    def text(self):
        return self.output.read_text()

    def await_text(self, expected):
        await_condition(f"a watch to print {expected!r}", lambda: self.text() == expected)


@pytest.mark.core
def test_a_client_that_resumes_after_the_last_header_misses_no_event(new_cluster):
    """npm's etcd3 resumes like this. Here the connection breaks after each response with events."""
    cluster = new_cluster(1, ["--max-request-bytes=100000"]).start()
    client = Client(cluster.members[0])
    written = [client.do("KV/Put", key="k", value="v" * 40_000).header.revision for _ in range(60)]
    for fragments in False, True:
        seen, header = [], 1
        while header < written[-1]:
            with client.open(
                "Watch/Watch",
                etcd.WatchRequest(create_request={"key": "k", "start_revision": header + 1, "fragment": fragments}),
            ) as stream:
                stream.read_answer()  # The watcher was created.
                response = stream.read_answer()
            header = response.header.revision
            seen += [event.kv.mod_revision for event in response.events]
        assert seen == written


@pytest.mark.core
def test_past_and_new_events(new_cluster):
    cluster = new_cluster(1).start()
    for key, value in [("a", "1"), ("b", "2"), ("a", "3")]:
        cluster.kvctl("put", key, value)
    cluster.kvctl("del", "a")
    past = "PUT\na\n1\nPUT\nb\n2\nPUT\na\n1\na\n3\nDELETE\na\n3\na\n\n"
    for number, program in enumerate(programs()):
        folder, endpoint = cluster.folder, cluster.endpoints
        with (
            Watch(program, endpoint, folder, "", "--prefix", "--rev=2", "--prev-kv") as all_,
            Watch(program, endpoint, folder, "b", "--rev=2") as one,
        ):
            if number == 0:
                all_.await_text(past)
                one.await_text("PUT\nb\n2\n")
            before = await_condition("the past events", all_.text)
            one_before = await_condition("the past events", one.text)
            cluster.kvctl("put", "b", f"now{number}")
            previous = "2" if number == 0 else f"now{number - 1}"
            await_condition("the new event", lambda: all_.text().endswith(f"PUT\nb\n{previous}\nb\nnow{number}\n"))
            await_condition("the event", lambda: one.text().endswith(f"PUT\nb\nnow{number}\n"))
            assert all_.text().startswith(before)
            assert one.text().startswith(one_before)


@pytest.mark.core
def test_a_compacted_revision(new_cluster):
    cluster = new_cluster(1).start()
    for value in range(5):
        cluster.kvctl("put", "a", str(value))
    cluster.kvctl("compaction", "5")
    for program in programs():
        with Watch(program, cluster.endpoints, cluster.folder, "a", "--rev=2") as watch:
            assert watch.process.wait(timeout=60) != 0
            assert "required revision has been compacted" in watch.errors.read_text()
        with Watch(program, cluster.endpoints, cluster.folder, "a", "--rev=5") as watch:
            watch.await_text("PUT\na\n3\nPUT\na\n4\n")


@pytest.mark.core
def test_restarting_members(cluster):
    """Watchers of all endpoints get every event exactly once."""
    cluster.kvctl("put", "k", "0")
    watches = [Watch(program, cluster.endpoints, cluster.folder, "k", "--rev=2") for program in programs()]
    with contextlib.ExitStack() as stack:
        for watch in watches:
            stack.enter_context(watch)
        expected = "PUT\nk\n0\n"
        for watch in watches:
            watch.await_text(expected)
        for round_, member in enumerate(cluster.members, 1):
            member.kill()
            others = ",".join(m.endpoint for m in cluster.members if m is not member)
            cluster.leader(but=(member,))
            for part in range(3):
                value = f"{round_}.{part}"
                cluster.kvctl("put", "k", value, endpoints=others)
                expected += f"PUT\nk\n{value}\n"
            for watch in watches:
                watch.await_text(expected)
            member.start()
            cluster.await_healthy()
        cluster.await_caught_up()
        for member in cluster.members:
            with Watch(programs()[0], member.endpoint, cluster.folder, "k", "--rev=2") as again:
                again.await_text(expected)
