"""Follows docs/migrate/bitnami.md with kvd's chart. The charts of Bitnami and of the applications are not available here."""

import os
import re
import shlex

import pytest
import yaml

from kvdtest.chart.helm import CHART, render, settings_file
from kvdtest.environment import BIN, ROOT
from kvdtest.json_client import b64
from kvdtest.printed import blocks
from kvdtest.programs import require_program
from kvdtest.statefulset import Pods
from kvdtest.stores import PASSWORD, run, single

pytestmark = pytest.mark.needs("helm")

PAGE = "docs/migrate/bitnami.md"
# Stands in for `kubectl -n NAMESPACE VERB`. The Secret appears where the chart mounts it.
KUBECTL = f"""
kubectl() {{
  case $3 in
    exec) while [ "$1" != -- ]; do shift; done; "${{@:2}}" ;;
    get) echo {b64(PASSWORD)} ;;
    create) mkdir -p /run/kvd/root; cat > /run/kvd/root/password ;;
  esac
}}
"""


def install(application, namespace, password):
    """The objects that step 1 creates."""
    values = blocks(PAGE, application)[1] + (blocks(PAGE, "If etcd has a password")[1] if password else "")
    (command,) = blocks(PAGE, "1. Install kvd")
    return render(yaml.safe_load(values), namespace=namespace, extra=shlex.split(command.split("kvd.yaml")[1]))


def test_the_chart_has_each_value_of_the_table():
    cells = re.findall(r"(?m)^\|.*?\|(.*?)\|", (ROOT / PAGE).read_text())
    names = re.findall("`(.*?)`", "".join(cells))
    assert "spread.mode" in names
    defaults = yaml.safe_load((CHART / "values.yaml").read_text())
    for name in names:
        if name.startswith("config."):
            assert f"`--{name.removeprefix('config.')}`" in (ROOT / "docs/reference/flags.md").read_text()
            continue
        values = defaults
        for part in name.split("."):
            assert part in values, name
            values = values[part]


@pytest.mark.parametrize("application, field", [("APISIX", "host"), ("Milvus", "endpoints")])
def test_the_application_gets_the_address_of_the_service(application, field):
    variables, _, values = blocks(PAGE, application)
    namespace = re.search(r"NS=(\S+)", variables)[1]
    objects = install(application, namespace, password=False)
    port = objects["Service", "kvd"]["spec"]["ports"][0]["port"]
    (address,) = yaml.safe_load(values)["externalEtcd"][field]
    assert address.removeprefix("http://") == f"kvd.{namespace}.svc.cluster.local:{port}"
    assert yaml.safe_load(settings_file(objects))["restore-from"] == "-"


def test_kvd_and_apisix_read_the_secret_that_the_page_creates():
    command, _, login = blocks(PAGE, "If etcd has a password")
    created = re.search(r"generic (\S+) --from-file=(\w+)=", command).groups()
    login = yaml.safe_load(login)
    assert (login["existingSecret"], login["secretPasswordKey"]) == created
    pod = install("APISIX", "apisix", password=True)["StatefulSet", "kvd"]["spec"]["template"]["spec"]
    (secret,) = (volume["secret"] for volume in pod["volumes"] if volume["name"] == "root")
    assert (secret["secretName"], secret["items"][0]["key"]) == created


@pytest.fixture(params=["3.5", "3.6", "3.7"])
def etcd_program(request):
    return require_program("etcd", request.param)


@pytest.mark.long
@pytest.mark.move
@pytest.mark.namespaces
@pytest.mark.parametrize("application, password", [("APISIX", True), ("Milvus", False)])
def test_the_commands_move_the_data(stack, folder, etcd_program, application, password):
    etcd = stack.enter_context(single(etcd_program))
    etcd.members[0].client_port = 2379
    etcd.start()
    for value in "old", "new":
        etcd.kvctl("put", "route", value)

    objects = install(application, "default", password)
    (folder / "settings").write_text(settings_file(objects))
    pods = stack.enter_context(Pods(3, [f"--config-file={folder}/settings"]))
    first = pods.pod(0)
    (folder / "hosts").write_text(f"127.0.0.1 {application.lower()}-etcd\n{pods.pod(2).address} kvd\n")
    run("mount", "--bind", folder / "hosts", "/etc/hosts")
    (container,) = objects["StatefulSet", "kvd"]["spec"]["template"]["spec"]["containers"]
    variables = os.environ | {entry["name"]: entry["value"] for entry in container["env"] if "value" in entry}
    variables |= {"KVD_DATA_DIR": str(first.data_dir), "PATH": f"{BIN}:{os.environ['PATH']}"}

    def follow(commands, check=True):
        script = KUBECTL + blocks(PAGE, application)[0] + commands
        return run("bash", "-euo", "pipefail", "-c", script, cwd=folder, env=variables, check=check)

    if password:
        for command in f"user add root:{PASSWORD}", "role add root", "user grant-role root root", "auth enable":
            etcd.kvctl(*command.split())
        follow(blocks(PAGE, "If etcd has a password")[0])
        os.environ["KVCTL_USER"] = f"root:{PASSWORD}"
    else:  # The chart generates a root password, with which kvctl then calls an etcd that has no users.
        follow("echo generated | kubectl -n $NS create secret")
    pods.tend()
    first.await_log(re.search("kvd-0 logs `(.*?)`", (ROOT / PAGE).read_text())[1])
    assert "found 0 leases" in follow(*blocks(PAGE, "2. Stop writes")[1:]).stdout
    follow(*blocks(PAGE, "3. Copy the data"))
    pods.await_members()
    follow(*blocks(PAGE, "4. Verify the copy"))
    assert pods.kvctl("get", "route", "--rev=2").stdout == "old"

    etcd.kvctl("put", "route", "late")
    assert follow(*blocks(PAGE, "4. Verify the copy"), check=False).returncode == 1
