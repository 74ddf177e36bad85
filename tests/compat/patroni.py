"""Patroni fails PostgreSQL over while the kvd leader is killed: patroni.py [--no-users]

Run it by hand; it takes about a minute. It needs Debian's packages patroni, python3-etcd and
postgresql, and exits with 77 (skipped) without them. Patroni uses the JSON API, with a user that may
only access Patroni's keys. If root runs the test, PostgreSQL runs as the user postgres.
"""

import argparse
import contextlib
import glob
import json
import os
import pathlib
import shutil
import signal
import subprocess
import sys
import tempfile
import time

from compat import skip_all, tool

from cluster import Cluster, await_condition, free_ports  # compat has added its folder to the path.

USER, PASSWORD = "patroni", "password-of-patroni"
OWNER = "postgres" if os.geteuid() == 0 else None


class Database:
    """One Patroni and its PostgreSQL server."""

    def __init__(self, name, programs, etcd3):
        self.name, self.programs = name, programs
        self.folder = pathlib.Path(tempfile.mkdtemp(prefix="kvd-patroni-"))
        if OWNER:
            shutil.chown(self.folder, OWNER)
        self.address, api = (f"127.0.0.1:{port}" for port in free_ports(2))
        settings = {
            "scope": "test", "name": name, "etcd3": etcd3,
            "restapi": {"listen": api, "connect_address": api},
            "bootstrap": {"dcs": {"ttl": 20, "loop_wait": 2, "retry_timeout": 8}, "initdb": ["no-sync"]},
            "postgresql": {
                "listen": self.address, "connect_address": self.address, "bin_dir": str(programs),
                "data_dir": str(self.folder / "data"), "pgpass": str(self.folder / "pgpass"),
                "authentication": {"superuser": {"username": "postgres"}, "replication": {"username": "copier"}},
                "basebackup": [{"checkpoint": "fast"}, "no-sync"],
                "parameters": {"unix_socket_directories": str(self.folder), "fsync": "off"}}}
        (self.folder / "patroni.yml").write_text(json.dumps(settings))
        with open(self.folder / "log", "wb") as log:
            self.process = subprocess.Popen([tool("patroni"), "patroni.yml"], cwd=self.folder, user=OWNER,
                                            stdout=log, stderr=log)

    def __enter__(self):
        return self

    def __exit__(self, kind, *_):
        self.kill()
        if kind is not None:
            print(f"--- {self.name}\n{(self.folder / 'log').read_text()[-4000:]}", file=sys.stderr)
        shutil.rmtree(self.folder)

    def sql(self, statement):
        """The output of the statement; empty if it failed."""
        return subprocess.run([self.programs / "psql", "-XAtc", statement, f"postgresql://postgres@{self.address}"],
                              capture_output=True, text=True).stdout.strip()

    def kill(self):
        """Patroni gets no chance to release its leader key."""
        self.process.kill()
        self.process.wait()
        pid_file = self.folder / "data" / "postmaster.pid"
        with contextlib.suppress(FileNotFoundError, ProcessLookupError):
            os.kill(int(pid_file.read_text().split()[0]), signal.SIGQUIT)
            await_condition("PostgreSQL to stop", lambda: not pid_file.exists())


def enable_users(cluster):
    for command in ("user add root:password-of-root", "user grant-role root root", f"user add {USER}:{PASSWORD}",
                    "role add service", "role grant-permission service readwrite /service/ --prefix",
                    f"user grant-role {USER} service", "auth enable"):
        cluster.kvctl(*command.split())
    os.environ["KVCTL_USER"] = "root:password-of-root"


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--no-users", action="store_true", help="leave authentication disabled")
    arguments = parser.parse_args()
    tool("patroni")
    servers = glob.glob("/usr/lib/postgresql/*/bin/postgres") or skip_all("PostgreSQL is not installed")
    programs = pathlib.Path(max(servers)).parent
    with Cluster(3) as cluster, contextlib.ExitStack() as databases:
        cluster.start()
        etcd3 = {"hosts": cluster.endpoints}
        if not arguments.no_users:
            enable_users(cluster)
            # Without use_proxies, Patroni 3.0 lists the members before it logs in. etcd 3.7 refuses that, too.
            etcd3.update(username=USER, password=PASSWORD, use_proxies=True)
        first = databases.enter_context(Database("first", programs, etcd3))
        await_condition("the primary", lambda: first.sql("create table t as select 1 as n"))
        second = databases.enter_context(Database("second", programs, etcd3))
        await_condition("the replica", lambda: second.sql("select sum(n) from t") == "1")
        assert second.sql("select pg_is_in_recovery()") == "t", "there are two primaries"

        cluster.leader().kill()
        first.kill()
        began = time.monotonic()
        await_condition("the failover", lambda: second.sql("insert into t values (2)"))
        took = time.monotonic() - began
        assert second.sql("select sum(n) from t") == "3", "a row is lost"
        holder = cluster.kvctl("get", "/service/test/leader", "--print-value-only").stdout.strip()
        assert holder == "second", f"the leader key names {holder!r}"
        print(f"PASSED: the replica accepted writes {took:.0f} s after the primary and the kvd leader were killed")


if __name__ == "__main__":
    main()
