"""kubeadm manages clusters whose store is kvd. The commands are those of docs/migrate/kubernetes-control-plane.md."""

import json
import re
import shutil
import time
from concurrent.futures import ThreadPoolExecutor

import pytest
import yaml

from kvdtest.package.containers import MARKERS, released_image, write_etcd_image
from kvdtest.package.kubeadm import IGNORE, NEW, OLD, PAUSE, Node
from kvdtest.package.machines import HOSTS, Network
from kvdtest.package.steps import commands

pytestmark = MARKERS


def page(heading):
    return [
        re.sub(r"node(\d)", r"host\1", block) for block in commands(heading, "docs/migrate/kubernetes-control-plane.md")
    ]


def image_settings():
    return yaml.safe_load(page("Configure kubeadm")[0])["etcd"]["local"]


def enter(node, block):
    """Runs the block in a terminal that is prepared as the page says. Its loops have no limit, so this sets one."""
    (node.disk / "root/step").write_text(page("Prepare for the migration")[0] + block)
    return node.run("timeout 600 bash -e step")


def enter_on_all(nodes, block):
    with ThreadPoolExecutor() as pool:
        list(pool.map(lambda node: enter(node, block), nodes))


@pytest.fixture
def new_nodes(stack):
    network = stack.enter_context(Network(machine_class=Node))

    def make(count, release, with_etcd=False):
        nodes = [network.machine(name) for name in HOSTS[:count]]
        for node in nodes:
            node.install(release, with_etcd)
            node.run(page("Install the image")[0] + commands("Other distributions")[0])
        return nodes

    return make


class Workload:
    """200 Secrets and a running pod."""

    def __init__(self, node):
        secret = {"apiVersion": "v1", "kind": "Secret"}
        secrets = [secret | {"metadata": {"name": f"s{i}"}, "stringData": {"k": f"{i} " * 2000}} for i in range(200)]
        (node.disk / "root/secrets.json").write_text("\n".join(map(json.dumps, secrets)))
        node.kubectl("apply --server-side -f secrets.json")
        spec = json.dumps({"spec": {"hostNetwork": True, "nodeName": node.name}})
        node.kubectl(f"run work --image={PAUSE} --overrides='{spec}'")
        node.kubectl("wait pod/work --for=condition=Ready")
        self.node, self.process = node, self.find_process(node)
        self.secrets, self.writes = node.get("secrets")["items"], 0

    def find_process(self, node):
        return node.run(f"grep -ls {node.get('pod/work')['metadata']['uid']} /proc/[0-9]*/cgroup || true")

    def check(self, nodes):
        """Each node must have all Secrets with their resourceVersions, and must accept a write."""
        for node in nodes:
            assert node.get("secrets")["items"] == self.secrets
            self.writes += 1
            node.kubectl(f"label --overwrite secret/s0 write={self.writes}")
            self.secrets[0] = node.get("secret/s0")
        assert self.find_process(self.node) == self.process != ""


def check_members(nodes, kvd=True):
    """The nodes are the members, all of them vote, and all run the expected program."""
    members = json.loads(enter(nodes[0], "kvctl member list -w json"))["members"]
    assert sorted((each.get("name", ""), each.get("isLearner", False)) for each in members) == [
        (node.name, False) for node in nodes
    ]
    for node in nodes:
        assert ("\nkvd_" in node.repeat("curl -sf http://127.0.0.1:2381/metrics")) == kvd


def await_renewal(node, command):
    """After the command, the member must show new certificates to clients and to peers."""
    files = {2379: "/etc/kubernetes/pki/etcd/server", 2380: "/etc/kubernetes/pki/etcd/peer"}
    before = {port: node.run(f"cat {file}.crt") for port, file in files.items()}
    node.run(command)
    for port, file in files.items():
        assert node.run(f"cat {file}.crt") != before[port]
        node.repeat(f"""openssl s_client -connect {node.address}:{port} -cert {file}.crt -key {file}.key >shown || true
            openssl x509 <shown | cmp - {file}.crt""")


def upgrade(nodes, image):
    for node in nodes:
        node.install(NEW)
        node.kubectl("wait nodes --all --for=condition=Ready")
        how = f"apply {node.version} --yes" if node is nodes[0] else "node"
        await_renewal(node, f"kubeadm upgrade {how} {IGNORE}")
        assert node.get(f"-n kube-system pod/etcd-{node.name}")["spec"]["containers"][0]["image"] == image
        assert json.loads(node.kubectl("get --raw /version"))["gitVersion"] == node.version


def reset(node):
    node.run("kubeadm reset --force")
    assert node.run("ls -A /var/lib/etcd") == ""


def test_init_join_upgrade_reset_and_join_again(new_nodes):
    first, second, third = nodes = new_nodes(3, OLD)
    first.create_cluster(etcd={"local": image_settings()})
    workload = Workload(first)
    for node in second, third:
        node.join(first)
    workload.check(nodes)
    check_members(nodes)

    next_image = released_image() + ".1"
    for node in nodes:
        node.run(f"ctr -n k8s.io images tag {released_image()} {next_image}")
    first.configure_etcd(image_settings() | {"imageTag": next_image.split(":")[1]})
    upgrade(nodes, next_image)
    workload.check(nodes)

    reset(third)
    workload.check([first, second])
    check_members([first, second])
    first.kubectl(f"delete node {third.name} --ignore-not-found")
    third.join(first)
    workload.check(nodes)
    check_members(nodes)
    for node in third, second, first:
        reset(node)


def test_a_single_node_moves_from_etcd(new_nodes, record_property):
    (node,) = nodes = new_nodes(1, OLD, with_etcd=True)
    node.create_cluster()
    workload = Workload(node)
    enter(node, page("Prepare for the migration")[1])
    move, undo = page("Migrate a single node")

    # With a second member, kvd must refuse the directory.
    added = enter(node, "kvctl member add other --learner --peer-urls=https://10.0.0.2:2380 -w json")
    enter(node, move.replace("start_both", "mv etcd.yaml manifests/"))
    node.repeat("grep 'its cluster has other members' /var/log/pods/*/etcd/*.log")
    enter(node, undo)
    workload.check(nodes)
    enter(node, f"kvctl member remove {json.loads(added)['member']['ID']:x}")
    check_members(nodes, kvd=False)

    began = time.monotonic()
    enter(node, move)
    node.configure_etcd(image_settings())
    record_property("result", f"the move of one node paused the API for {time.monotonic() - began:.0f} s")
    workload.check(nodes)
    check_members(nodes)

    await_renewal(node, "kubeadm certs renew all")
    upgrade(nodes, released_image())
    workload.check(nodes)
    reset(node)


def copy_and_stop_etcd(nodes):
    """Takes steps 1 to 4 of the move. Returns the time at which the pause began."""
    follow, stop_api, stop_etcd = page("Migrate multiple nodes")[:3]
    for node in nodes:  # A kubelet stops no pod until it has listed its pods at an API server.
        node.kubectl(f"wait -n kube-system pod/etcd-{node.name} --for=condition=Ready")
    (nodes[0].disk / "root/follow").write_text(
        f"exec &>/root/follow.log\n{page('Prepare for the migration')[0]}exec {follow}"
    )
    nodes[0].run("rm -f follow.log; systemd-run --unit=follow bash /root/follow")
    nodes[0].repeat("cat follow.log; grep -E ', [0-9]{1,2} behind' follow.log")
    began = time.monotonic()
    enter_on_all(nodes, stop_api)
    nodes[0].run("systemctl kill -s INT follow")
    nodes[0].repeat("cat follow.log; grep Restored follow.log")
    enter_on_all(nodes, stop_etcd)
    return began


def go_back(nodes):
    stop_api, save, restore, start = page("Roll back to etcd")
    enter_on_all(nodes, stop_api)
    enter(nodes[0], save)
    for node in nodes[1:]:
        shutil.copy(nodes[0].disk / "var/lib/etcd.db", node.disk / "var/lib")
    for node in nodes:
        node.load(write_etcd_image, re.search(r"registry[^|]+", restore)[0], "3.6")
        node.run("ln -s /tools/etcd/etcdutl-3.6 /usr/local/bin/etcdutl")
        enter(node, restore.replace("host1", node.name, 1).replace("10.0.0.1", node.address, 1))
    enter_on_all(nodes, start)
    nodes[0].configure_etcd({})


def test_three_nodes_move_from_etcd_and_back(new_nodes, record_property):
    first, *others = nodes = new_nodes(3, NEW, with_etcd=True)
    first.create_cluster()
    workload = Workload(first)
    for node in others:
        node.join(first)
    start, undo, add = page("Migrate multiple nodes")[3:]

    # The operator gives up the first attempt.
    copy_and_stop_etcd(nodes)
    enter(first, start.replace("start_both", "true"))
    enter_on_all(nodes, undo)
    workload.check(nodes)
    check_members(nodes, kvd=False)

    began = copy_and_stop_etcd(nodes)
    enter(first, start)
    first.configure_etcd(image_settings())
    record_property("result", f"the move of three nodes paused the API for {time.monotonic() - began:.0f} s")
    for node in others:
        enter(node, add.replace("10.0.0.2", node.address))
    workload.check(nodes)
    check_members(nodes)
    for node in nodes:
        node.run("test -f /var/lib/etcd/member/snap")  # This file keeps etcd from starting empty.

    go_back(nodes)
    workload.check(nodes)
    check_members(nodes, kvd=False)
