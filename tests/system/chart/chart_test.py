"""Tests of the Helm chart: renders it and checks the result.

KVD_REWRITE=1 rewrites the golden files; read the difference before you commit it.
"""

import json
import os
import pathlib
import re
import shlex
import shutil
import subprocess
import sys
import tempfile

import pytest
import yaml

from kvdtest.chart.bad_values import BAD
from kvdtest.chart.cases import CASES
from kvdtest.chart.helm import CHART, Refused, render, settings_file, template
from kvdtest.cluster import await_condition
from kvdtest.environment import BIN, ROOT, TIMEOUT
from kvdtest.grpc_client import connect
from kvdtest.printed import blocks

pytestmark = pytest.mark.needs("helm")


GOLDEN = pathlib.Path(__file__).resolve().parent / "golden"
SECURED = {"tls": {"client": {"generate": True}}, "auth": {"enabled": True}}


def pod_of(objects, name="kvd"):
    return objects["StatefulSet", name]["spec"]["template"]


def helm_test_pod(objects):
    (pod,) = (thing for (kind, _), thing in objects.items() if kind == "Pod")
    return pod


def settings_of(objects, name="kvd"):
    return yaml.safe_load(settings_file(objects, name))


def runtime_settings_of(objects, name="kvd"):
    return yaml.safe_load(objects["ConfigMap", f"{name}-runtime"]["data"]["kvd.yaml"])


def monitored(**metrics):
    return {
        "metrics": {
            "serviceMonitor": {"enabled": True},
            "prometheusRule": {"enabled": True},
            "dashboard": {"enabled": True},
            **metrics,
        }
    }


def alerts_of(objects, name="kvd"):
    return {rule["alert"]: rule for rule in objects["PrometheusRule", name]["spec"]["groups"][0]["rules"]}


def dashboard_of(objects, name="kvd"):
    (text,) = objects["ConfigMap", f"{name}-dashboard"]["data"].values()
    return json.loads(text)


def flags_of_kvd():
    """Flags that have an effect, from `kvd --help-all`."""
    said = subprocess.run([BIN / "kvd", "--help-all"], capture_output=True, text=True).stdout
    return set(re.findall(r"^  --([a-z-]+)", said.split("Other:")[0], re.M))


def lines(text):
    """Lines that are not empty. Helm 3 and Helm 4 differ in empty lines."""
    return [line for line in text.splitlines() if line]


@pytest.mark.parametrize("case", ["file-source", "everything"])
def test_rendered_objects_match_the_golden_files(case):
    text = template(*CASES[case])
    golden = GOLDEN / f"{case}.yaml"
    if os.environ.get("KVD_REWRITE"):
        golden.write_text(text)
    assert lines(text) == lines(golden.read_text())


def test_leader_priorities_go_to_the_pods_by_their_ordinals():
    assert "leader-priority" not in settings_of(render())
    assert settings_of(render({"leaderPriorities": [2, 1, 0]}))["leader-priority"] == "kvd-0=2,kvd-1=1,kvd-2=0"


def test_pods_know_the_installed_chart_for_the_recovery_plan(folder):
    def named(chart):
        text = subprocess.run(["helm", "template", "kvd", chart], capture_output=True, text=True, check=True).stdout
        return re.search(r"KVD_HELM_CHART\s+value: (\S+)", text)[1]

    chart = shutil.copytree(ROOT / "helm/kvd", folder / "kvd")
    description = yaml.safe_load((chart / "Chart.yaml").read_text()) | {"version": "7.8.9"}
    (chart / "Chart.yaml").write_text(yaml.safe_dump(description))
    subprocess.run(["helm", "package", chart, "--destination", folder], capture_output=True, check=True)
    assert named(folder / named(chart)) == "kvd-7.8.9.tgz"
    description["annotations"]["kvd/repository"] = "oci://registry.example/kvd/charts"
    (chart / "Chart.yaml").write_text(yaml.safe_dump(description))
    assert named(chart) == "oci://registry.example/kvd/charts/kvd:7.8.9"


def test_rendering_is_deterministic():
    for values, files in CASES.values():
        assert template(values, files=files) == template(values, files=files)


def test_only_the_peer_service_publishes_pods_that_are_not_ready():
    objects = render()
    assert objects["Service", "kvd-peer"]["spec"]["publishNotReadyAddresses"]
    assert objects["StatefulSet", "kvd"]["spec"]["serviceName"] == "kvd-peer"
    for service in ("kvd", "kvd-headless"):
        assert "publishNotReadyAddresses" not in objects["Service", service]["spec"]


def test_the_role_grants_the_same_named_objects_to_each_revision():
    for values in {}, SECURED, CASES["everything"][0]:
        rules = render(values)["Role", "kvd"]["rules"]
        assert [(*rule["resources"], rule["resourceNames"], rule["verbs"]) for rule in rules] == [
            ("statefulsets", ["kvd"], ["get"]),
            ("configmaps", ["kvd-cluster", "kvd-auto-ca"], ["get", "patch"]),
            ("secrets", ["kvd-peer", "kvd-root", "kvd-auto-ca"], ["get", "patch"]),
        ]


def test_the_secrets_that_members_fill_are_empty_and_outlive_a_rollback():
    objects = render(SECURED)
    filled = {name for flag, name in settings_of(objects).items() if flag.endswith("-secret-name")}
    assert filled == {"kvd-peer", "kvd-root", "kvd-auto-ca"}
    for name in filled:
        assert set(objects["Secret", name]) == {"apiVersion", "kind", "metadata", "type"}
    for name in filled - {"kvd-peer"}:  # The volumes have a copy of that one.
        assert objects["Secret", name]["metadata"]["annotations"]["helm.sh/resource-policy"] == "keep"
        assert render()["Secret", name] == objects["Secret", name]


def test_a_generated_password_stays_in_memory():
    volumes = pod_of(render({"auth": {"enabled": True}}))["spec"]["volumes"]
    assert next(v for v in volumes if v["name"] == "root")["emptyDir"]["medium"] == "Memory"


def test_pods_without_api_access_get_no_token():
    for source in ("file", "none"):
        objects = render(
            {
                "membership": {"desiredReplicas": {"source": source}},
                "rbac": {"create": False},
                "peer": {"secretName": "mine"},
            }
        )
        assert "serviceAccountToken" not in yaml.dump(pod_of(objects))
        assert not [key for key in objects if key[0] in ("Role", "RoleBinding")]
    objects = render()
    assert not pod_of(objects)["spec"]["automountServiceAccountToken"]
    assert "serviceAccountToken" in yaml.dump(pod_of(objects))


def test_scaling_does_not_restart_pods():
    for source in ("apiserver", "file"):
        pods = [
            pod_of(render({"replicaCount": count, "membership": {"desiredReplicas": {"source": source}}}))
            for count in (0, 1, 3, 5, 7)
        ]
        for pod in pods:
            assert pod == pods[0]


def test_a_setting_that_needs_a_restart_reaches_only_new_pods():
    before, after = render(), render({"backup": {"url": "s3://b", "secretName": "missing"}})
    assert pod_of(before) != pod_of(after)
    assert [key for key in before if before[key] != after[key]] == [("StatefulSet", "kvd")]


def test_the_ports_say_their_protocol():
    for tls, client in ({}, "grpc"), ({"generate": True}, "tls"), ({"generate": True, "allowPlaintext": True}, "tcp"):
        services = [thing for (kind, _), thing in render({"tls": {"client": tls}}).items() if kind == "Service"]
        ports = {(port["name"], port["appProtocol"]) for service in services for port in service["spec"]["ports"]}
        assert ports == {("client", client), ("peer", "tls"), ("admin", "http")}


def test_a_changed_test_pod_has_another_name():
    changes = {}, SECURED, {"image": {"tag": "1"}}, {"service": {"port": 1}}
    assert len({helm_test_pod(render(values))["metadata"]["name"] for values in changes}) == len(changes)


def test_the_certificate_has_all_names_of_the_service():
    wanted = {"kvd", "kvd.shop", "kvd.shop.svc", "kvd.shop.svc.cluster.local", "*.kvd-peer.shop.svc"}
    assert wanted <= set(settings_of(render(SECURED, namespace="shop"))["auto-tls-hosts"].split(","))
    issued = render({"tls": {"client": {"issuerRef": {"name": "ca"}}}}, namespace="shop")
    assert wanted <= set(issued["Certificate", "kvd"]["spec"]["dnsNames"])


def test_kvd_reads_the_users_of_the_chart(new_cluster, folder):
    users = {
        "shop": {"passwordKey": "p", "readwrite": ["/shop/"]},
        "a": {"serviceAccount": "{{ .Release.Name }}-web", "read": ["no: "]},
        "b": {"serviceAccount": "jobs/worker", "roles": ["kvd:observer"]},
        "removed": None,
    }
    auth = {"serviceAccountAudience": "kvd"}
    objects = render(SECURED | {"auth": auth | {"users": users}})
    assert pod_of(objects) == pod_of(render(SECURED | {"auth": auth})), "a change of the users would restart the pods"
    (folder / "p").write_text("secret")
    text = objects["ConfigMap", "kvd-users"]["data"]["users.yaml"]
    (folder / "users.yaml").write_text(text.replace("/run/kvd/users", str(folder)))
    cluster = new_cluster(1, [f"--auth-users-file={folder}/users.yaml"]).start()
    wanted = ["shop", "system:serviceaccount:default:kvd-web", "system:serviceaccount:jobs:worker"]
    await_condition("the users", lambda: cluster.kvctl("user", "list").stdout.split() == wanted)


def test_removing_the_last_user_deletes_it_but_removing_the_login_does_not():
    assert render(SECURED)["ConfigMap", "kvd-users"]["data"]["users.yaml"].strip() == "{}"
    assert ("ConfigMap", "kvd-users") not in render()


def test_the_quickstart_shows_the_files_of_its_example():
    files = [ROOT / "client/examples/kubernetes" / name for name in ("kvd-values.yaml", "greeter.py")]
    assert blocks("docs/quickstart.md", "How it works") == [file.read_text() for file in files]
    render(files=files[:1])


def test_the_chart_accepts_the_values_of_the_pages(folder):
    for heading in "Users", "A ServiceAccount", "A LoadBalancer or a NodePort":
        (folder / "values.yaml").write_text(blocks("docs/connecting.md", heading)[0])
        assert render(SECURED, files=[folder / "values.yaml"]) != render(SECURED)


def test_each_restore_command_works_after_each_earlier_restore():
    def options(text):
        return shlex.split(re.search(r"--reuse-values (.*)", text.replace("\\\n", ""))[1])

    headings = "From the continuous backup", "From a file on your machine", "From a claim"
    commands = [options(blocks("docs/kubernetes-repair.md", heading)[0]) for heading in headings]
    plans = (ROOT / "tests/unit/client/recovery/backup.txt").read_text()
    commands.append(options(re.search(r"helm upgrade .* restore.enabled=true .*", plans)[0]))
    backup = {"backup": {"url": "s3://bucket/kvd", "secretName": "backup"}}
    for source in (
        {"upload": True},
        {"pvc": {"claim": "old", "file": "old.db"}},
        {"url": "s3://old/kvd", "clusterId": "ff", "time": "2026-05-04T12:30:00Z"},
        {"url": "s3://old/kvd", "revision": 7},
    ):
        for command in commands:
            assert render(backup | {"restore": {"source": source}}, extra=command) == render(backup, extra=command)


def test_quota_and_log_level_do_not_restart_pods():
    plain = render()
    changed = render({"logLevel": "debug", "storage": {"quotaBackendBytes": "1Gi"}})
    assert pod_of(plain) == pod_of(changed)
    assert runtime_settings_of(changed) == {"log-level": "debug", "quota-backend-bytes": 2**30}


def test_kvd_reads_the_quotas_of_the_chart(new_cluster, folder):
    objects = render({"quotas": {"/a/": {"bytes": "1Gi", "keys": 10**7}, "b: ": {"bytes": 10**12}, "/a/old/": None}})
    assert pod_of(objects) == pod_of(render()), "a change of the quotas would restart the pods"
    (folder / "runtime.yaml").write_text(objects["ConfigMap", "kvd-runtime"]["data"]["kvd.yaml"])
    cluster = new_cluster(1, [f"--runtime-config-file={folder}/runtime.yaml"]).start()
    wanted = r"\n/a/ .* of 1.1 GB .* of 10000000 .*\nb: .* of 1.0 TB"
    await_condition("both quotas", lambda: re.search(wanted, cluster.kvctl("quota", "list").stdout))


def test_force_new_cluster_does_not_restart_pods():
    force = {"recovery": {"forceNewCluster": {"pod": "kvd-2", "cluster": "1e5"}}}
    plain, forced = render(), render(force)
    assert pod_of(plain) == pod_of(forced)
    assert runtime_settings_of(forced)["force-new-cluster"] == "kvd-2=1e5"
    assert "force-new-cluster" not in runtime_settings_of(plain)


def test_a_backup_is_mounted_where_kvd_looks_for_it():
    objects = render(
        {
            "restore": {
                "enabled": True,
                "bumpRevision": 5000000000,
                "source": {"pvc": {"claim": "backups", "file": "daily/last.db"}},
            }
        }
    )
    settings = settings_of(objects)
    assert settings["restore-from"] == "/restore/daily/last.db"
    assert settings["restore-bump-revision"] == 5000000000
    spec = pod_of(objects)["spec"]
    volume = next(v for v in spec["volumes"] if v["name"] == "restore")
    assert volume["persistentVolumeClaim"] == {"claimName": "backups", "readOnly": True}
    assert {"name": "restore", "mountPath": "/restore", "readOnly": True} in spec["containers"][0]["volumeMounts"]
    assert "restore" not in yaml.dump(pod_of(render()))


def test_kvctl_finds_the_directory_in_which_kvd_waits_for_an_upload():
    objects = render({"restore": {"enabled": True, "source": {"upload": True}}})
    settings, spec = settings_of(objects), pod_of(objects)["spec"]
    assert settings["restore-from"] == "-"
    assert {"name": "KVD_DATA_DIR", "value": settings["data-dir"]} in spec["containers"][0]["env"]
    assert "restore" not in [volume["name"] for volume in spec["volumes"]]


def test_a_restore_from_a_url_gets_the_key_and_starts_no_backup():
    values = {
        "backup": {"secretName": "mine"},
        "restore": {"enabled": True, "source": {"url": "s3://b", "revision": 3000000001}},
    }
    objects = render(values)
    assert {
        "restore-from": "s3://b",
        "restore-to-revision": "3000000001",
        "backup-key-file": "/run/kvd/backup/keys",
    }.items() <= settings_of(objects).items()
    assert {"name": "backup", "mountPath": "/run/kvd/backup"} in pod_of(objects)["spec"]["containers"][0][
        "volumeMounts"
    ]
    assert not re.search("backup-url|KVD_BACKUP_URL|AWS_CA_BUNDLE|claimName", str(objects))
    values["restore"]["enabled"] = False
    assert render(values) == render()


def test_a_backup_can_go_to_a_shared_volume_without_a_key():
    objects = render(
        {"backup": {"url": "file:///mnt/kvd"}, "extraVolumeMounts": [{"name": "shared", "mountPath": "/mnt/"}]}
    )
    assert settings_of(objects)["backup-url"] == "file:///mnt/kvd"
    assert "/run/kvd/backup" not in str(objects)


def test_the_disruption_budget_is_always_one():
    for count in (1, 3, 5):
        budget = render({"replicaCount": count})["PodDisruptionBudget", "kvd"]["spec"]
        assert budget["maxUnavailable"] == 1


def test_no_file_is_mounted_by_subpath():
    for values, files in CASES.values():
        assert "subPath" not in template(values, files=files)


def test_the_selector_never_changes():
    wanted = {
        "app.kubernetes.io/name": "kvd",
        "app.kubernetes.io/instance": "kvd",
        "app.kubernetes.io/component": "server",
    }
    for values, files in CASES.values():
        objects = render(values, files=files)
        spec = objects["StatefulSet", "kvd"]["spec"]
        assert spec["selector"]["matchLabels"] == wanted
        assert wanted.items() <= spec["template"]["metadata"]["labels"].items()
        for (kind, _), thing in objects.items():
            if kind == "Service":
                assert thing["spec"]["selector"] == wanted


def test_volume_claims_have_nothing_that_changes():
    claim = render()["StatefulSet", "kvd"]["spec"]["volumeClaimTemplates"][0]
    assert claim["metadata"] == {"name": "data"}


def test_long_names_are_cut_and_stay_unique():
    long = [
        {"name": "r" * 53},
        {"name": "r" * 52 + "q"},
        {"name": "r" * 53, "other": "x" * 63},
        {"name": "r" * 53, "other": "x" * 62 + "y"},
    ]
    seen = set()
    for one in long:
        values = {"fullnameOverride": one["other"]} if "other" in one else {}
        objects = render(values, name=one["name"])
        for kind, name in objects:
            assert len(name) <= 52, (kind, name)
        assert not seen & set(objects)
        seen |= set(objects)


def test_a_name_that_is_invalid_for_a_service_is_refused():
    for release in ("1kvd", "my.kvd"):
        with pytest.raises(Refused) as refused:
            template(name=release)
        assert "set fullnameOverride" in str(refused.value)


def test_the_test_pod_reaches_the_members():
    objects = render({"networkPolicy": {"allowClientsFrom": [{"podSelector": {}}]}})
    labels = helm_test_pod(objects)["metadata"]["labels"]
    allowed = [peer for rule in objects["NetworkPolicy", "kvd"]["spec"]["ingress"] for peer in rule.get("from", [])]
    assert {"podSelector": {"matchLabels": labels}} in allowed


def test_other_namespaces_reach_the_client_port_only_with_tls_and_authentication():
    users = {"auth": {"enabled": True}}
    cases = [({}, False), (users, False)]
    for tls in {"secretName": "mine"}, {"issuerRef": {"name": "ca"}}:
        cases += [
            ({"tls": {"client": tls}}, False),
            ({"tls": {"client": tls | {"allowPlaintext": True}}} | users, False),
            ({"tls": {"client": tls}} | users, True),
            ({"tls": {"client": tls | {"requireCertificates": True}}}, True),
        ]
    everybody = {"ports": [{"port": "client", "protocol": "TCP"}]}
    revisions = [(render(values), secured) for values, secured in cases]
    for objects, _ in revisions:
        assert everybody | {"from": [{"podSelector": {}}]} in objects["NetworkPolicy", "kvd"]["spec"]["ingress"]
        opening = objects["NetworkPolicy", "kvd-secured"]["spec"]
        assert opening["ingress"] == [everybody]
        (rule,) = opening["podSelector"]["matchExpressions"]
        # An upgrade changes the policy at once, so it must be right for the pods of each revision.
        for other, secured in revisions:
            listed = pod_of(other)["metadata"]["labels"][rule["key"]] in rule["values"]
            assert (listed == (rule["operator"] == "In")) == secured


def test_the_production_values_open_the_admin_port_only_to_named_namespaces():
    objects = render(files=[CHART / "values-production.yaml"])
    policies = [thing["spec"] for (kind, _), thing in objects.items() if kind == "NetworkPolicy"]
    (rule,) = (rule for policy in policies for rule in policy["ingress"] if "admin" in str(rule["ports"]))
    monitoring = {"namespaceSelector": {"matchLabels": {"kubernetes.io/metadata.name": "monitoring"}}}
    assert rule.get("from") == [{"podSelector": {}}, monitoring]


def test_websocket_client_watches_at_the_name_of_the_service(new_cluster):
    websocket = pytest.importorskip("websocket")
    cors = settings_of(render(namespace="dev")).get("cors", "")
    member = new_cluster(1, [f"--cors={cors}"]).start().members[0]

    def watch(host):
        """The library derives its Host and Origin headers from the URL."""
        with connect(member.endpoint, TIMEOUT, None) as socket:
            stream = websocket.create_connection(f"ws://{host}:2379/v3/watch", TIMEOUT, socket=socket)
            stream.send(json.dumps({"create_request": {"key": "aw=="}}))
            return json.loads(stream.recv())["result"]

    for host in "kvd", "kvd.dev.svc", "kvd.dev.svc.cluster.local":
        assert watch(host)["created"]
    for rebound in "evil.example", "kvd.dev", "kvd.dev.svc.evil.example":
        with pytest.raises(websocket.WebSocketBadStatusException, match="403"):
            watch(rebound)


def test_the_origins_of_the_service_follow_the_values():
    def origins(values):
        return settings_of(render(values)).get("cors", "").split(",")

    own = ["http://kvd", "http://kvd.default.svc", "http://kvd.default.svc.example"]
    values = {"service": {"port": 80}, "clusterDomain": "example"}
    assert origins(values) == own
    assert origins(values | {"config": {"cors": "https://a,https://b"}}) == [*own, "https://a", "https://b"]
    certificates = {"tls": {"client": {"secretName": "mine", "requireCertificates": True}}}
    assert origins(certificates | {"config": {"cors": "https://a"}}) == ["https://a"]


def test_the_security_policy_covers_each_configmap_and_secret():
    section = (ROOT / "SECURITY.md").read_text().partition("## The chart's ConfigMaps and Secrets")[2]
    for case in CASES.values():
        objects = render(*case)
        (prefix,) = (name for kind, name in objects if kind == "StatefulSet")
        for kind, name in objects:
            if kind in ("ConfigMap", "Secret") and name != "mine":  # That is one of the user's extraObjects.
                assert f"{kind} `kvd{name.removeprefix(prefix)}`" in section


def test_kvctl_logs_in_without_tls_only_if_the_members_have_none():
    for tls, wanted in ({}, 1), ({"secretName": "mine"}, 0):
        text = template({"auth": {"enabled": True}, "tls": {"client": tls}})
        assert text.count("KVCTL_INSECURE_CREDENTIALS") == wanted


def test_the_namespace_can_be_another():
    for (kind, name), thing in render({"namespaceOverride": "other"}).items():
        assert thing["metadata"].get("namespace") == "other", (kind, name)
    settings = settings_of(render({"namespaceOverride": "other"}))
    assert settings["kubernetes-namespace"] == "other"


def test_address_families_reach_every_service():
    objects = render({"service": {"ipFamilies": ["IPv6"], "ipFamilyPolicy": "SingleStack"}})
    for (kind, _), thing in objects.items():
        if kind == "Service":
            assert thing["spec"]["ipFamilies"] == ["IPv6"]
            assert thing["spec"]["ipFamilyPolicy"] == "SingleStack"


def test_the_cluster_configmap_has_no_data():
    for values, files in CASES.values():
        marker = render(values, files=files).get(("ConfigMap", "kvd-cluster"))
        if marker is not None:
            assert "data" not in marker


def test_the_only_hook_is_helm_test():
    for values, files in CASES.values():
        for (kind, name), thing in render(values, files=files).items():
            hook = thing["metadata"].get("annotations", {}).get("helm.sh/hook")
            assert hook == ("test" if kind == "Pod" else None), (kind, name)


def test_every_value_is_used():
    text = "".join(path.read_text() for path in (CHART / "templates").rglob("*.*"))
    used = set(re.findall(r"(?:\.Values|\$v|\$root\.Values)\.([A-Za-z.]+)", text))
    for path in leaves(yaml.safe_load((CHART / "values.yaml").read_text())):
        parents = [path[:n] for n in range(1, len(path) + 1)]
        assert any(".".join(p) in used for p in parents), ".".join(path)


# The removed values, each with its default in 0.3.0, another setting, and a key fact of the advice.
REMOVED = {
    "bootstrap.maxFounders": (3, 5, "3 members"),
    "clientHeadlessService.enabled": (True, False, "always created"),
    "membership.desiredReplicas.pollInterval": ("10s", "2s", "config.membership-timeout"),
    "membership.maxCatchingUp": (2, 1, "2 new members"),
    "membership.replaceAfterInactive": ("10s", "1m", "config.membership-timeout"),
    "membership.stabilityWindow": ("30s", "5s", "config.membership-timeout"),
    "membership.unreachableBeforeRemove": ("30s", "1h", "config.membership-timeout"),
    "shutdown.leaveTimeout": ("45s", "1m", "45s"),
    "spread.hostKey": ("kubernetes.io/hostname", "rack", "topologySpreadConstraints"),
    "storage.memoryLimitFraction": (0.5, 0.25, "config.memory-bytes"),
    "config.lease-reads": (False, True, "ReadIndex"),
}


def nested(values_by_path):
    values = {}
    for path, value in values_by_path.items():
        *parents, last = path.split(".")
        group = values
        for parent in parents:
            group = group.setdefault(parent, {})
        group[last] = value
    return values


def test_removed_values_are_accepted_at_their_old_defaults():
    """`helm upgrade --reuse-values` passes all defaults of the installed chart."""
    defaults = {path: default for path, (default, _, _) in REMOVED.items()}
    assert "lease-reads" in settings_of(render(nested(defaults)))
    del defaults["config.lease-reads"]
    assert render(nested(defaults)) == render()


@pytest.mark.parametrize("path", REMOVED)
def test_another_setting_of_a_removed_value_is_rejected_with_advice_that_works(path):
    _, other, fact = REMOVED[path]
    with pytest.raises(Refused) as refused:
        template(nested({path: other}))
    assert path in str(refused.value) and fact in str(refused.value)
    template(nested({path: other}), extra=re.search(r"--set \S+", str(refused.value))[0].split())


def test_every_setting_is_a_flag_of_kvd():
    known = flags_of_kvd()
    for values, files in CASES.values():
        objects = render(values, files=files)
        for settings in (settings_of(objects), runtime_settings_of(objects)):
            assert set(settings) <= known


def test_every_flag_of_kvd_can_be_set_in_one_place():
    for flag in sorted(flags_of_kvd()):
        value = 2048 if flag.endswith("-bytes") else "1s"
        try:
            settings = settings_of(render({"config": {flag: value}}))
            own = settings_of(render()).get(flag)
            assert own is None or flag == "cors", flag  # Only cors extends a list of the chart.
            assert settings[flag] == (f"{own},{value}" if own else value), flag
        except Refused as refused:
            assert re.search(
                f"config.{flag}: (set [a-zA-Z. ]+ instead|the chart sets this flag itself)", str(refused)
            ), flag


def test_formats_of_the_compaction_retention():
    for values, retention in (
        ({}, "1h"),
        ({"retention": 2}, "2"),
        ({"retention": "90m"}, "90m"),
        ({"mode": "revision", "retention": 10_000_000}, "10000000"),
    ):
        settings = settings_of(render({"compaction": values}))
        assert settings["auto-compaction-retention"] == retention


def test_by_default_the_volume_is_the_limit_and_not_a_quota():
    for values, bytes_ in (
        ({}, 0),
        ({"storage": {"quotaBackendBytes": "4Gi"}}, 4 * 2**30),
        ({"storage": {"quotaBackendBytes": 0}}, 0),
        ({"storage": {"quotaBackendBytes": 2**32}}, 2**32),
    ):
        assert runtime_settings_of(render(values))["quota-backend-bytes"] == bytes_, values


def test_polling_is_off_unless_a_value_turns_it_on():
    assert settings_of(render({}))["busy-poll"] is False
    assert settings_of(render({"busyPoll": True}))["busy-poll"] is True


def test_the_default_after_total_loss_depends_on_persistence():
    loss = "bootstrap-on-total-loss"
    assert settings_of(render())[loss] == "halt"
    for leftover in "", "reinitialize":  # --reuse-values can bring the removed value along.
        assert loss not in settings_of(
            render({"persistence": {"enabled": False}, "bootstrap": {"onTotalLoss": leftover}})
        )
    assert settings_of(render({"persistence": {"enabled": False}, "backup": {"url": "s3://b/p"}}))[loss] == "restore"


def test_the_token_comes_from_a_secret_or_from_the_name():
    assert settings_of(render())["initial-cluster-token"] == "default/kvd"
    for values, secret, key in (
        ({"bootstrap": {"token": "x"}}, "kvd-bootstrap", "token"),
        ({"bootstrap": {"tokenSecret": {"name": "mine", "key": "k"}}}, "mine", "k"),
    ):
        objects = render(values)
        assert "initial-cluster-token" not in settings_of(objects)
        env = {e["name"]: e for e in pod_of(objects)["spec"]["containers"][0]["env"]}
        assert env["KVD_INITIAL_CLUSTER_TOKEN"]["valueFrom"]["secretKeyRef"] == {"name": secret, "key": key}
        assert (("Secret", secret) in objects) == (secret == "kvd-bootstrap")


def test_pods_meet_the_restricted_security_standard():
    for values, files in CASES.values():
        objects = render(values, files=files)
        specs = [pod_of(objects)["spec"], helm_test_pod(objects)["spec"]]
        for spec in specs:
            assert spec["securityContext"]["runAsNonRoot"]
            assert spec["securityContext"]["seccompProfile"]["type"] == "RuntimeDefault"
            assert "hostPID" not in spec
            assert "hostPath" not in yaml.dump(spec)
            assert not spec.get("hostNetwork", False)
            for container in spec["containers"]:
                context = container["securityContext"]
                assert not context["allowPrivilegeEscalation"]
                assert context["readOnlyRootFilesystem"]
                assert context["capabilities"] == {"drop": ["ALL"]}


def test_alerts_and_dashboard_select_only_their_release():
    own = r'app=~"a\\.b", team="c"'
    for values, selector in (
        (monitored(), 'job="a-kvd-peer", namespace="shop"'),
        (monitored(serviceMonitor={}, podMonitor={"enabled": True}), 'job="shop/a-kvd", namespace="shop"'),
        (monitored(selector=own), own),
    ):
        objects = render(values, name="a", namespace="shop")
        queries = list(alerts_of(objects, "a-kvd").values())
        queries += [each for panel in dashboard_of(objects, "a-kvd")["panels"] for each in panel.get("targets", [])]
        for query in queries:
            assert selector in query["expr"]
            assert not re.search(r"\{|\$job|\$namespace", query["expr"].replace("{" + selector, ""))


def test_only_the_peer_service_has_the_admin_port():
    # Its name is the job in the alerts.
    assert [
        name
        for (kind, name), thing in render().items()
        if kind == "Service" and any(port["name"] == "admin" for port in thing["spec"]["ports"])
    ] == ["kvd-peer"]


def test_the_dashboards_of_two_releases_do_not_replace_each_other():
    one, other = (dashboard_of(render(monitored(), namespace=name)) for name in "ab")
    assert one["uid"] != other["uid"]
    assert one["title"] != other["title"]
    assert [variable["name"] for variable in one["templating"]["list"]] == ["datasource"]


def test_the_alerts_are_those_of_the_plain_file():
    assert render(monitored(selector='job="kvd"'))["PrometheusRule", "kvd"]["spec"] == yaml.safe_load(
        (CHART / "monitoring/alerts.yaml").read_text()
    )


def test_alerts_can_be_linked_labelled_and_left_out():
    alerts = alerts_of(
        render(
            monitored(
                prometheusRule={
                    "enabled": True,
                    "runbookUrl": "https://wiki.example/kvd",
                    "alertLabels": {"team": "a"},
                    "disabled": ["KvdSlowPeer"],
                }
            )
        )
    )
    assert "KvdSlowPeer" not in alerts
    assert alerts["KvdAlarm"]["labels"] == {"severity": "critical", "team": "a"}
    assert alerts["KvdAlarm"]["annotations"]["runbook_url"] == "https://wiki.example/kvd#kvdalarm"


def test_a_stopped_release_has_no_alerts():
    assert ("PrometheusRule", "kvd") not in render(monitored() | {"replicaCount": 0})


def test_console_and_logs_can_be_configured():
    config = {
        "console": False,
        "log-format": "json",
        "audit-log": "stdout",
        "audit-prefix": "/secrets/",
        "warning-unary-request-duration": "1s",
    }
    assert config.items() <= settings_of(render({"config": config})).items()
    assert set(config) <= flags_of_kvd()


def test_bad_values_are_refused_with_their_name():
    assert len(BAD) >= 40
    for values, name in BAD:
        with pytest.raises(Refused) as refused:
            template(values)
        said = str(refused.value).replace("\n", " ")
        wanted = name if " " in name or "=" in name else name.replace("/", "[/.]")
        assert re.search(wanted if wanted != name else re.escape(name), said), values


def test_it_works_as_a_subchart():
    with tempfile.TemporaryDirectory() as folder:
        parent = pathlib.Path(folder) / "parent"
        (parent / "charts").mkdir(parents=True)
        (parent / "charts/kvd").symlink_to(CHART)
        (parent / "Chart.yaml").write_text(
            "apiVersion: v2\nname: parent\nversion: 1.0.0\n"
            "dependencies: [{name: kvd, version: '*', condition: kvd.enabled}]\n"
        )
        values = {"global": {"imageRegistry": "r.example", "other": 1}, "kvd": {"enabled": True, "replicaCount": 1}}
        objects = render(values, chart=parent)
        image = pod_of(objects)["spec"]["containers"][0]["image"]
        assert image.startswith("r.example/kvd:"), image
        values["kvd"]["enabled"] = False
        assert render(values, chart=parent) == {}


@pytest.mark.parametrize(("name", "number"), [("n", "123"), ("on", "1e3"), ("null", "off")])
def test_names_that_look_like_other_yaml_types_stay_strings(name, number):
    def rendered(name, number):
        secrets = {"secretName": number}
        values = CASES["everything"][0] | {"fullnameOverride": name, "nameOverride": name, "priorityClassName": number}
        values |= {"peer": secrets, "backup": secrets | {"url": "s3://b"}, "tls": {"client": secrets}}
        values |= {"auth": secrets | {"enabled": True}, "persistence": {"storageClass": number}}
        return template(values, name=name, namespace=number)

    # Kubernetes parses YAML 1.1, which has more booleans and numbers than PyYAML knows.
    unquoted = re.findall(rf"^.*(?:: |- |\[)(?:{name}|{number})(?:$|[],}}].*)", rendered(name, number), re.M)
    assert unquoted == []


def test_image_pull_secrets_can_be_names_or_objects():
    objects = render({"global": {"imagePullSecrets": ["a", {"name": "b"}]}, "image": {"pullSecrets": ["b", "123"]}})
    for pod in pod_of(objects), helm_test_pod(objects):
        assert pod["spec"]["imagePullSecrets"] == [{"name": "a"}, {"name": "b"}, {"name": "123"}]


def test_a_dash_selects_volumes_without_a_storage_class():
    def claim(values):
        return render(values)["StatefulSet", "kvd"]["spec"]["volumeClaimTemplates"][0]["spec"]

    assert "storageClassName" not in claim({})
    for parent in "persistence", "global":
        assert claim({parent: {"storageClass": "-"}})["storageClassName"] == ""


def test_the_test_pod_declares_what_a_resource_quota_requires():
    (container,) = helm_test_pod(render())["spec"]["containers"]
    for kind in "requests", "limits":
        assert set(container["resources"][kind]) == {"cpu", "memory"}


def test_the_autoscaler_may_evict_every_empty_dir_except_data():
    key = "cluster-autoscaler.kubernetes.io/safe-to-evict-local-volumes"
    for values in {}, SECURED, {"persistence": {"enabled": False}}:
        pod = pod_of(render(values))
        empty_dirs = {volume["name"] for volume in pod["spec"]["volumes"] if "emptyDir" in volume}
        assert set(pod["metadata"]["annotations"][key].split(",")) == empty_dirs - {"data"}
    assert pod_of(render({"podAnnotations": {key: "tmp,mine"}}))["metadata"]["annotations"][key] == "tmp,mine"


def test_sizes_in_config_accept_units():
    sizes = {"max-request-bytes": "1.5Mi", "max-key-bytes": "2048", "memory-bytes": 2**32}
    settings = settings_of(render({"config": sizes}))
    assert [settings[flag] for flag in sizes] == [3 * 2**19, 2048, 2**32]


def test_the_value_for_openshift_leaves_no_fixed_id(folder):
    (folder / "values.yaml").write_text(blocks("docs/kubernetes.md", "OpenShift")[0])
    objects = render(SECURED, files=[folder / "values.yaml"])
    for pod in pod_of(objects), helm_test_pod(objects):
        assert not re.search(r"\b(runAsUser|runAsGroup|fsGroup):", yaml.dump(pod))
        assert pod["spec"]["securityContext"]["runAsNonRoot"]


def test_helm_lint_passes():
    result = subprocess.run(
        ["helm", "lint", "--strict", "--kube-version", "1.34.0", CHART], capture_output=True, text=True
    )
    assert result.returncode == 0, result.stdout + result.stderr


def test_the_manifests_need_no_custom_resources():
    for path in (ROOT / "k8s").glob("*/kvd.yaml"):
        for thing in yaml.safe_load_all(path.read_text()):
            assert not re.search("monitoring.coreos.com|cert-manager.io", thing["apiVersion"]), path


def test_the_manifests_are_up_to_date():
    result = subprocess.run([sys.executable, ROOT / "k8s/render.py", "--check"], capture_output=True, text=True)
    assert result.returncode == 0, result.stdout + result.stderr


def leaves(values, path=()):
    for key, value in values.items():
        if isinstance(value, dict) and value:
            yield from leaves(value, (*path, key))
        else:
            yield (*path, key)
