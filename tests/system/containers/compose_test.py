"""A compose file for etcd works with kvd after a change of the image's name alone."""

import json
import shutil

import pytest

from kvdtest.package.containers import MARKERS, ContainerHost, released_image, write_etcd_image
from kvdtest.package.machines import Network

pytestmark = [*MARKERS, pytest.mark.needs("docker-compose")]

ETCD = "localhost/etcd:genuine"
COMPOSE_FILE = """
services:
  etcd:
    image: {image}
    container_name: etcd
    command: etcd -advertise-client-urls=http://etcd:2379 -listen-client-urls http://0.0.0.0:2379 {flags}
    environment:
      - ETCD_NAME=store
      - ETCD_AUTO_COMPACTION_MODE=revision
      - ETCD_AUTO_COMPACTION_RETENTION=1000
      - ETCD_QUOTA_BACKEND_BYTES=4294967296
      - ETCD_SNAPSHOT_COUNT=50000
    ports: ["127.0.0.1:2379:2379"]
    volumes: ["data:{volume}"]
    healthcheck:
      test: ["CMD", "etcdctl", "endpoint", "health"]
      interval: 1s
      retries: 120
volumes:
  data:
"""


class DockerHost(ContainerHost):
    downloads = "docker.io"

    def etcdctl(self, arguments):
        """Runs the genuine etcdctl through the published port."""
        return json.loads(self.run(f"/tools/etcd/etcdctl-3.6 -w json --command-timeout=60s {arguments}"))

    def logs(self):
        return self.run("journalctl -n 10 -u docker; docker-compose logs --tail=30 || true")


@pytest.mark.parametrize(
    "version, flags, volume",
    [("3.5", "--data-dir /etcd", "/etcd"), ("3.6", "", "/var/lib/etcd")],
    ids=["named_directory", "default_directory"],
)
def test_kvd_takes_over_the_volume_of_etcd(stack, version, flags, volume):
    host = stack.enter_context(Network(machine_class=DockerHost)).machine("host1")
    shutil.copy(shutil.which("docker-compose"), host.disk / "usr/local/bin")
    write_etcd_image(host.disk / "root/etcd.tar", ETCD, version)
    host.run("docker load -i etcd.tar; docker load -i kvd-as-etcd-image.tar")

    def up(image, check=True):
        (host.disk / "root/compose.yaml").write_text(COMPOSE_FILE.format(image=image, flags=flags, volume=volume))
        return host.run("docker-compose up --wait", check=check)

    def content():
        now, past = (host.etcdctl(f"get '' --prefix --rev={revision}") for revision in (0, 2))
        return now["header"]["revision"], now["kvs"], past["kvs"], host.etcdctl("lease list")["leases"]

    up(ETCD)
    lease = host.etcdctl("lease grant 3600")["ID"]
    for command in "put a 1", "put a 2", "put b 3", "del b", f"put leased 4 --lease={lease:x}":
        host.etcdctl(command)
    before = content()

    up(released_image())
    assert content() == before
    assert host.run("docker exec etcd etcdctl put a 5") == "OK\n"
    after = content()
    assert after[0] == before[0] + 1

    # etcd must not serve the volume without the last write, and must not harm it.
    assert up(ETCD, check=False) is None
    up(released_image())
    assert content() == after
