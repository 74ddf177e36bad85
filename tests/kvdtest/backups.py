"""Makes and restores snapshot files and continuous backups."""

import base64
import datetime
import json
import os
import subprocess

from kvdtest.cluster import Cluster, await_condition
from kvdtest.environment import BIN
from kvdtest.json_client import JsonClient, b64
from kvdtest.metrics import metric
from kvdtest.s3_servers import CREDENTIALS, PRIVATE

BUMP = 1000000000


def restore(backup, data_dir, *flags):
    return subprocess.run(
        [str(BIN / "kvctl"), "snapshot", "restore", str(backup), f"--data-dir={data_dir}", *flags],
        capture_output=True,
        text=True,
    )


NO_KEYS = dict.fromkeys(CREDENTIALS, "")
LARGE_REQUESTS = f"--max-request-bytes={10 << 20}"


def environment(**variables):
    return ["env", *(f"{name}={value}" for name, value in variables.items())]


def backup(*arguments, status=0, **variables):
    """Runs `kvctl backup`. Returns its output, or its errors if it must fail."""
    done = subprocess.run(
        [*environment(**variables), BIN / "kvctl", "backup", *arguments], capture_output=True, text=True
    )
    assert done.returncode == status and PRIVATE not in done.stdout + done.stderr, done
    return done.stderr if status else done.stdout


def refusal(*arguments, **variables):
    return backup(*arguments, status=1, **variables)


def chains(url):
    return json.loads(backup("list", url, "-w", "json"))


def new_key(path):
    path.touch(0o600)
    path.write_text(backup("key"))
    return path


def replace(path, text):
    """Changes a file that kvd may be reading."""
    path.with_suffix(".new").write_text(text)
    path.with_suffix(".new").rename(path)


def flags(url, key=None, verify="0s"):
    return [
        f"--backup-url={url}",
        "--backup-interval=100ms",
        f"--backup-verify-interval={verify}",
        f"--backup-key-file={key or 'none'}",
    ]


def single(more=()):
    """A cluster of one member that elects itself soon."""
    return Cluster(1, ["--heartbeat-interval=20", "--election-timeout=200", *more])


def start_and_add_backup(cluster, backup_flags):
    """Bootstraps without a backup first, because empty members would wait if it has data or is unreadable."""
    cluster.start()
    for member in cluster.members:
        member.stop()
    cluster.flags += backup_flags
    return cluster.start()


def backup_metric(member, name):
    value = metric(member, f"kvd_backup_{name}")
    return -1 if value is None else value


def write(cluster, *request):
    """Returns the revision of the write, when it is restorable."""
    revision = json.loads(cluster.kvctl(*request, "-w", "json").stdout)["header"]["revision"]
    await_condition(
        f"revision {revision} to be restorable",
        lambda: any(backup_metric(m, "restorable_revision") >= revision for m in cluster.members),
    )
    return revision


def put_large(cluster):
    """Writes a value that needs a multipart upload, and returns it. Needs LARGE_REQUESTS."""
    value = os.urandom(9 << 20)
    with JsonClient(cluster.leader().endpoint) as client:
        client.call("kv/put", key=b64("large"), value=base64.b64encode(value).decode())
    return value


def rfc3339(seconds):
    return datetime.datetime.fromtimestamp(seconds, datetime.timezone.utc).isoformat()


def add_lease_and_user(cluster, name):
    lease = cluster.kvctl("lease", "grant", "36000").stdout.split()[1]
    cluster.kvctl("put", f"leased/{name}", "value", f"--lease={lease}")
    cluster.kvctl("user", "add", f"{name}:password")
    cluster.kvctl("role", "add", name)
    cluster.kvctl("role", "grant-permission", name, "read", f"{name}/", "--prefix")
    cluster.kvctl("user", "grant-role", name, name)


def state(cluster):
    """All keys with their revisions, and all leases, users and roles."""
    with JsonClient(cluster.leader().endpoint) as client:
        call = client.call
        return {
            "keys": call("kv/range", key=b64("\0"), range_end=b64("\0")).get("kvs", []),
            "leases": {
                lease["ID"]: call("lease/timetolive", **lease)["grantedTTL"]
                for lease in call("lease/leases").get("leases", [])
            },
            "users": {u: call("auth/user/get", name=u).get("roles") for u in call("auth/user/list").get("users", [])},
            "roles": {r: call("auth/role/get", role=r).get("perm") for r in call("auth/role/list").get("roles", [])},
        }


def restored_state(*arguments):
    with single() as cluster:
        backup("restore", *arguments, f"--data-dir={cluster.members[0].data_dir}")
        return state(cluster.start())


def exported(*arguments):
    lines = map(json.loads, backup("export", *arguments).splitlines())
    return {base64.b64decode(line["key"]).decode(): base64.b64decode(line["value"]) for line in lines}


def status_text(cluster):
    done = cluster.kvctl("status", check=False)
    return " ".join((done.stdout + done.stderr).split())
