"""Runs the real Vault and Traefik on three members, and kills kvd's leader. Both connect with a client certificate."""

import http.client
import json
import os
import subprocess

import pytest

from kvdtest.cluster import await_condition
from kvdtest.environment import TIMEOUT
from kvdtest.load import Load
from kvdtest.ports import free_ports

pytestmark = [pytest.mark.long, pytest.mark.apps, pytest.mark.usefixtures("tls")]


def start(stack, folder, *command):
    """Starts a process that ends with the test. It sees no settings of the user."""
    process = stack.enter_context(
        subprocess.Popen(command, cwd=folder, env={"PATH": os.environ["PATH"], "HOME": folder})
    )
    stack.callback(process.kill)
    return process


def request(port, method, path, body=None, headers=None):
    """Returns the status and the body. The status is 0 if nothing listens at the port."""
    connection = http.client.HTTPConnection("127.0.0.1", port, timeout=TIMEOUT)
    try:
        connection.request(method, path, body, headers or {})
        response = connection.getresponse()
        return response.status, response.read()
    except ConnectionRefusedError:
        return 0, b""
    finally:
        connection.close()


def kill_each_as_leader(cluster, work):
    """Calls `work` while the leader is dead, once for each member. So every connection of a client breaks."""
    for member in cluster.members:
        member_id = f"{await_condition('the status', member.status)['header']['member_id']:x}"

        def is_leader():
            cluster.kvctl("move-leader", member_id, check=False)
            return cluster.leader() is member

        await_condition(f"{member.name} to become leader", is_leader)
        member.kill()
        work()
        member.start()
        cluster.await_healthy()


class Vault:
    """A server of Vault that keeps its data and its lock in the cluster."""

    def __init__(self, stack, folder, cluster):
        self.port, cluster_port = free_ports(2)
        self.token = ""
        address, cluster_address = f"127.0.0.1:{self.port}", f"127.0.0.1:{cluster_port}"
        storage = {
            "address": ",".join(f"https://{member.endpoint}" for member in cluster.members),
            "ha_enabled": "true",
            # With the defaults, a busy machine could cost Vault its lock.
            "lock_timeout": "30s",
            "request_timeout": "30s",
            "tls_ca_file": os.environ["KVCTL_CACERT"],
            "tls_cert_file": os.environ["KVCTL_CERT"],
            "tls_key_file": os.environ["KVCTL_KEY"],
        }
        settings = {
            "storage": {"etcd": storage},
            "listener": {"tcp": {"address": address, "cluster_address": cluster_address, "tls_disable": True}},
            "api_addr": f"http://{address}",
            "cluster_addr": f"https://{cluster_address}",
            "disable_mlock": True,
        }
        file = folder / f"{self.port}.json"
        file.write_text(json.dumps(settings))
        self.process = start(stack, folder, "vault", "server", f"-config={file}")
        await_condition("Vault to listen", lambda: self.send("GET", "sys/health")[0])

    def send(self, method, path, **fields):
        return request(self.port, method, f"/v1/{path}", json.dumps(fields), {"X-Vault-Token": self.token})

    def call(self, method, path, **fields):
        status, body = self.send(method, path, **fields)
        assert status in (200, 204), f"{path}: {body}"
        return body and json.loads(body)

    def unseal(self, secrets):
        self.token = secrets["root_token"]
        self.call("PUT", "sys/unseal", key=secrets["keys"][0])

    def is_active(self):
        return self.send("GET", "sys/health")[0] == 200

    def write(self, number):
        return self.send("PUT", f"secret/{number}", number=number)[0] == 204


@pytest.mark.needs("vault")
def test_vault_keeps_its_lock_and_its_secrets(stack, folder, cluster):
    def lock_keys():
        """The key of the holder comes first."""
        return cluster.kvctl("get", "/vault/core/lock/", "--prefix", "--keys-only", "--sort-by=CREATE").stdout.split()

    active, standby = Vault(stack, folder, cluster), Vault(stack, folder, cluster)
    secrets = active.call("PUT", "sys/init", secret_shares=1, secret_threshold=1)
    active.unseal(secrets)
    await_condition("an active Vault", active.is_active)
    standby.unseal(secrets)
    await_condition("the standby to wait for the lock", lambda: len(lock_keys()) == 2)
    holder = lock_keys()[0]
    active.call("POST", "sys/mounts/secret", type="kv")

    with Load(active.write, active.write, pause=0.02) as load:
        load.await_more(50)
        kill_each_as_leader(cluster, lambda: load.await_more(50))
    assert (lock_keys()[0], active.is_active(), standby.is_active()) == (holder, True, False)

    # A new leader must let the lease of the lock expire. The standby has no secret in its cache.
    active.process.kill()
    cluster.leader().kill()
    await_condition("the standby to become active", standby.is_active)
    for number in load.acknowledged:
        assert standby.call("GET", f"secret/{number}")["data"] == {"number": number}
    assert set(standby.call("LIST", "secret")["data"]["keys"]) >= set(map(str, load.acknowledged))
    assert standby.write(0)


@pytest.mark.needs("traefik")
def test_traefik_follows_its_routes(stack, folder, cluster):
    def change(*command):
        await_condition(f"kvctl {command}", lambda: cluster.kvctl(*command, check=False).returncode == 0)

    def await_status(path, status):
        await_condition(f"status {status} for {path}", lambda: request(port, "GET", path)[0] == status)

    def add_route(name):
        change("put", f"traefik/http/routers/{name}/rule", f"Path(`/{name}`)")
        change("put", f"traefik/http/routers/{name}/service", "ping@internal")

    def add_and_delete_a_route():
        add_route("new")
        await_status("/new", 200)
        change("del", "--prefix", "traefik/http/routers/new/")
        await_status("/new", 404)

    def use_old_route(_):
        assert request(port, "GET", "/old")[0] == 200
        return True

    (port,) = free_ports(1)
    add_route("old")
    flags = [
        "--global.checkNewVersion=false",
        f"--entryPoints.web.address=127.0.0.1:{port}",
        "--ping.manualRouting=true",
        f"--providers.etcd.endpoints={cluster.endpoints}",
        f"--providers.etcd.tls.ca={os.environ['KVCTL_CACERT']}",
        f"--providers.etcd.tls.cert={os.environ['KVCTL_CERT']}",
        f"--providers.etcd.tls.key={os.environ['KVCTL_KEY']}",
    ]
    start(stack, folder, "traefik", *flags)
    await_status("/old", 200)
    with Load(use_old_route, pause=0.05) as load:
        kill_each_as_leader(cluster, add_and_delete_a_route)
        load.await_more(1)
