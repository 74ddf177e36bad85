"""Tests how the process kvd deals with its surroundings: systemd, signals, files and descriptors."""

import fcntl
import json
import os
import random
import re
import resource
import select
import signal
import socket
import subprocess

import pytest

from kvdtest.cluster import Cluster, await_condition, with_mounts
from kvdtest.environment import BIN, KVD, ROOT, TIMEOUT


@pytest.mark.core
def test_systemd_learns_when_kvd_serves_and_when_it_stops(new_cluster):
    cluster = new_cluster(1)
    member = cluster.members[0]
    for name in (f"{member.folder}/notify", f"@kvd-test-{os.getpid()}-{member.client_port}"):
        with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as systemd:
            systemd.bind(name.replace("@", "\0"))
            systemd.settimeout(TIMEOUT)
            member.start(prefix=["env", f"NOTIFY_SOCKET={name}"])
            assert systemd.recv(100) == b"READY=1"
            await_condition(
                "a line about it",  # A thread of its own writes the log.
                lambda: "ready to serve client requests" in member.log(),
            )
            cluster.kvctl("put", "k", "v")
            assert member.stop() == 0
            assert systemd.recv(100) == b"STOPPING=1"


def test_closed_standard_files_are_not_reused(new_cluster):
    cluster = new_cluster(1)
    member = cluster.members[0]
    member.start(prefix=["sh", "-c", 'exec "$@" <&- >&- 2>&-', "sh"])
    cluster.await_healthy()
    for number in range(3):
        assert os.readlink(f"/proc/{member.process.pid}/fd/{number}") == "/dev/null"
    assert member.stop() == 0
    member.start()
    cluster.await_healthy()
    put = subprocess.run(
        ["sh", "-c", 'exec "$@" >&-', "sh", BIN / "kvctl", f"--endpoints={member.endpoint}", "put", "k", "v"],
        stderr=subprocess.PIPE,
        text=True,
        timeout=TIMEOUT,
    )
    assert "cannot write to standard output" in put.stderr
    assert cluster.kvctl("get", "k", "--print-value-only").stdout == "v\n"


@pytest.mark.core
def test_two_signals_at_once_stop_kvd_as_one_does(new_cluster):
    cluster = new_cluster(1)
    member = cluster.members[0]
    member.start()
    cluster.await_healthy()
    # The member finds both signals when it wakes up. They differ, because the kernel would merge equal ones.
    for number in signal.SIGSTOP, signal.SIGTERM, signal.SIGINT, signal.SIGCONT:
        member.signal(number)
    assert member.await_exit() == 0
    assert "second signal" not in member.log()
    assert "info stopped" in member.log()


def test_settings_stay_if_their_file_cannot_be_read(new_cluster):
    cluster = new_cluster(1)
    member = cluster.members[0]
    settings = member.folder / "runtime.yaml"
    settings.write_text("log-level: debug\n")
    member.start(f"--runtime-config-file={settings}")
    cluster.await_healthy()
    settings.unlink()
    settings.mkdir()
    member.signal(signal.SIGHUP)
    await_condition(
        "an error in the log",
        lambda: re.search(r"configuration not reloaded: .*runtime.yaml.*: Is a directory", member.log()),
    )
    settings.rmdir()
    settings.symlink_to("/dev/zero")
    member.signal(signal.SIGHUP)
    await_condition(
        "an error in the log",
        lambda: re.search(r"configuration not reloaded: .*runtime.yaml.*: file is larger than", member.log()),
    )
    assert "log-level changed" not in member.log()
    assert member.stop() == 0


def test_a_settings_file_that_is_a_pipe_blocks_nothing(new_cluster):
    cluster = new_cluster(1)
    member = cluster.members[0]
    settings = member.folder / "runtime.yaml"
    settings.write_text("log-level: info\n")
    # A pipe of the shell has its content only once, and kvd reads the file again and again.
    member.start(prefix=["bash", "-c", """exec "$@" --config-file <(echo 'log-level: debug')""", "bash"])
    cluster.await_healthy()
    member.signal(signal.SIGHUP)
    assert member.stop() == 0
    assert "log-level changed" not in member.log()

    member.start(f"--runtime-config-file={settings}")
    cluster.await_healthy()
    settings.unlink()
    os.mkfifo(settings)
    member.signal(signal.SIGHUP)
    await_condition(
        "an error in the log",
        lambda: re.search(r"configuration not reloaded: .*runtime.yaml.*: the pipe has no writer", member.log()),
    )
    assert member.stop() == 0


def test_a_log_that_nobody_reads_stops_nothing(new_cluster):
    cluster = new_cluster(3)
    outputs = []
    for member in cluster.members:
        path = member.folder / "output"
        os.mkfifo(path)
        outputs.append(os.open(path, os.O_RDWR | os.O_NONBLOCK))
        member.start(prefix=["sh", "-c", 'exec "$@" >"$0" 2>&1', str(path)])
    cluster.await_healthy()
    for output in outputs:
        try:
            while os.write(output, b"x" * 512):
                pass
        except BlockingIOError:
            pass  # The pipe is full now.
    leader = cluster.leader()
    follower = next(m for m in cluster.members if m is not leader)
    follower.kill()
    cluster.kvctl("put", "k", "v", endpoints=leader.endpoint)
    follower.start()
    cluster.await_healthy()
    cluster.await_caught_up()
    for member in cluster.members:
        assert member.stop() == 0
    for output in outputs:
        os.close(output)


def test_a_limit_of_file_sizes_ends_kvd_with_its_reason(new_cluster):
    cluster = new_cluster(1)
    member = cluster.members[0]
    member.start(prefix=["prlimit", f"--fsize={1 << 20}"])
    cluster.await_healthy()
    for number in range(3):
        cluster.kvctl("put", f"k{number}", stdin="x" * 500_000, check=False, timeout="2s")
    assert member.await_exit() == 1
    assert re.search("critical .*File too large", member.log().splitlines()[-1])


def test_a_configuration_file_without_an_end_is_refused():
    result = subprocess.run([KVD, "--config-file=/dev/zero"], capture_output=True, text=True, timeout=TIMEOUT)
    assert result.returncode == 2, result.stderr
    assert "/dev/zero" in result.stderr


def test_members_with_ip_addresses_need_no_name_server():
    with Cluster(3) as cluster, socket.socket(type=socket.SOCK_DGRAM) as silent:
        address = f"127.53.{random.randrange(256)}.{random.randrange(1, 255)}"
        resolver = cluster.folder / "resolv.conf"
        resolver.write_text(f"nameserver {address}\n")
        machine = with_mounts(f"mount --bind {resolver} /etc/resolv.conf")
        silent.bind((address, 53))
        for member in cluster.members:
            member.start(prefix=machine)

        def serves():
            put = cluster.kvctl("put", "k", "v", check=False)
            assert not select.select([silent], [], [], 0)[0], "a member has asked the name server"
            return put.returncode == 0

        await_condition("the cluster to serve", serves)


@pytest.mark.long
@pytest.mark.optimized
def test_the_programs_are_hardened():
    for program in "kvd", "kvctl":
        elf = subprocess.check_output(["readelf", "-Wdl", "--dyn-syms", BIN / program], text=True)
        for mark in "Flags: NOW PIE", "GNU_RELRO", "GNU_STACK .* RW ", "__stack_chk_fail":
            assert re.search(mark, elf), f"{program} lacks {mark}"
    # Only code with _FORTIFY_SOURCE calls such functions. In kvd itself, RocksDB would supply them.
    library = BIN.parent / "server/net/http/libkv_net_http.a"
    calls = subprocess.check_output(["nm", "--undefined-only", library], text=True)
    assert re.search(r"__\w+_chk\b", calls), "kvd lacks _FORTIFY_SOURCE"


def test_kvd_writes_no_core_dump(new_cluster):
    cluster = new_cluster(1)
    member = cluster.members[0]
    member.start(prefix=["bash", "-c", 'ulimit -S -c hard; exec "$@"', "bash"])
    cluster.await_healthy()
    assert resource.prlimit(member.process.pid, resource.RLIMIT_CORE)[0] == 0


@pytest.mark.no_sanitizers  # A sanitizer reports crashes itself.
@pytest.mark.parametrize("number", [signal.SIGSEGV, signal.SIGBUS, signal.SIGILL, signal.SIGFPE, signal.SIGABRT])
def test_the_log_gets_the_signal_the_version_and_a_stack(new_cluster, number):
    cluster = new_cluster(1).start()
    member = cluster.members[0]
    member.signal(number)
    assert member.await_exit() == -number
    assert re.search(rf"Z critical kvd has crashed: signal={number.name} version=\d.* another process", member.log())
    assert re.search(r"Z critical stack trace:( \S+\+0x[0-9a-f]+)+\n", member.log())


@pytest.mark.no_sanitizers  # A sanitizer reports crashes itself.
def test_a_stack_overflow_is_reported_as_json_in_a_file_while_another_output_blocks(new_cluster, stack):
    cluster = new_cluster(1)
    member = cluster.members[0]
    library, trigger, pipe, log = (cluster.folder / name for name in ("overflow.so", "now", "pipe", "kvd.log"))
    subprocess.run(["cc", "-shared", "-fPIC", "-o", library, ROOT / "tests/kvdtest/overflow.c"], check=True)
    os.mkfifo(pipe)
    unread = stack.enter_context(open(pipe, "r+b", buffering=0))
    unread.write(bytes(fcntl.fcntl(unread, fcntl.F_GETPIPE_SZ)))
    member.start(
        "--log-format=json",
        f"--log-outputs={pipe},{log}",
        prefix=["env", f"LD_PRELOAD={library}", f"OVERFLOW={trigger}"],
    )
    cluster.await_healthy()
    member.signals.add(signal.SIGSEGV)  # This crash is expected.
    trigger.touch()
    cluster.kvctl("put", "k", "v", check=False, timeout="5s")
    assert member.await_exit() == -signal.SIGSEGV
    first, trace = (line["msg"] for line in map(json.loads, log.read_text().splitlines()) if line["level"] == "fatal")
    assert re.search(r"signal=SIGSEGV .* thread=kvd-\w+; see", first)
    assert "stack trace: overflow.so+0x" in trace
