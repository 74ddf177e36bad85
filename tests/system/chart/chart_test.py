"""Tests of the Helm chart: renders it and checks the result.

KVD_REWRITE=1 rewrites the golden files; read the difference before you commit it.
"""

import contextlib
import json
import os
import pathlib
import re
import shlex
import shutil
import subprocess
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


@pytest.mark.parametrize("case", ["default", "everything"])
def test_rendered_objects_match_the_golden_files(case):
    text = template(*CASES[case])
    golden = GOLDEN / f"{case}.yaml"
    if os.environ.get("KVD_REWRITE"):
        golden.write_text(text)
    assert lines(text) == lines(golden.read_text())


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


def test_only_the_kvd_container_gets_the_api_token():
    spec = pod_of(render({"sidecars": [{"name": "other"}]}))["spec"]
    assert not spec["automountServiceAccountToken"]
    assert ["apiserver" in str(container) for container in spec["containers"]] == [True, False]


def test_without_rbac_only_the_role_and_its_binding_are_missing():
    objects = render(SECURED)
    del objects["Role", "kvd"], objects["RoleBinding", "kvd"]
    assert render(SECURED | {"rbac": {"create": False}}) == objects


def test_lookup_cannot_change_what_is_rendered():
    """The Kubernetes scenarios compare the result too, with a real API server."""
    templates = {path.name: path.read_text() for path in (CHART / "templates").rglob("*.*")}
    checks = templates.pop("_upgrade.tpl")
    others = "".join(templates.values())
    assert "lookup" not in others
    used = [name for name in re.findall(r'define "(.*?)"', checks) if f'"{name}"' in others]
    assert used == ["kvd.validateUpgrade"] and others.count('$_ := include "kvd.validateUpgrade"') == 1


def test_scaling_does_not_restart_pods():
    for count in 0, 1, 2, 5, 7:
        assert pod_of(render({"replicaCount": count})) == pod_of(render())


@pytest.mark.parametrize(("mode", "kind"), [("hard", "required"), ("soft", "preferred")])
def test_an_extra_anti_affinity_rule_keeps_the_members_spread(mode, kind):
    def rules(**values):
        affinity = pod_of(render({"spread": {"mode": mode}, **values}))["spec"]["affinity"]
        return affinity["podAntiAffinity"][field]

    field = f"{kind}DuringSchedulingIgnoredDuringExecution"
    term = {"topologyKey": "kubernetes.io/hostname", "labelSelector": {"matchLabels": {"app": "postgres"}}}
    extra = term if mode == "hard" else {"weight": 1, "podAffinityTerm": term}
    assert rules(affinity={"podAntiAffinity": {field: [extra]}}) == [extra, *rules()]


def test_the_grace_period_covers_the_shutdown():
    for config, seconds in (
        ({}, 180),
        ({"shutdown-guard-max-wait": "10m", "shutdown-delay": "1m30s"}, 745),
        ({"shutdown-guard-max-wait": "0s"}, 105),  # A member that is scaled down still waits for its removal.
    ):
        objects = render({"config": config})
        assert pod_of(objects)["spec"]["terminationGracePeriodSeconds"] == seconds
        assert settings_of(objects)["termination-grace-period"] == f"{seconds}s"


def test_the_notes_fit_on_one_screen_and_name_what_is_missing():
    def notes(values):
        command = ["helm", "install", "kvd", CHART, "--dry-run=client", "--output=json", "--values=-"]
        result = subprocess.run(command, input=json.dumps(values), capture_output=True, text=True, check=True)
        text = json.loads(result.stdout)["info"]["notes"]
        assert len(text.splitlines()) <= 24 and max(map(len, text.splitlines())) <= 110, text
        return text

    worst = {"replicaCount": 2, "persistence": {"enabled": False}, "auth": {"enabled": True}}
    worst |= {"restore": {"enabled": True, "source": {"upload": True}}}
    worst |= {"tls": {"client": {"generate": True, "allowPlaintext": True}}}
    for fact in "fewer than 3", "loses its data", "without TLS", "no backup", "snapshot restore", "kvd-root":
        assert fact in notes(worst)
    assert "auth.enabled=true" in notes({}) and "auth.enabled=true" not in notes(SECURED)
    assert "kvctl auth token" in notes({}) and "token" not in notes({"auth": {"enabled": False}})
    assert "http://localhost:2381/" in notes({}) and "2381" not in notes({"config": {"console": False}})
    assert "odd number" in notes({"replicaCount": 4}) and "odd number" not in notes({})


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
    assert render()["ConfigMap", "kvd-users"] == render(SECURED)["ConfigMap", "kvd-users"]
    assert ("ConfigMap", "kvd-users") not in render({"auth": {"enabled": False}})


def test_kvd_decides_about_authentication_only_if_the_value_is_unset():
    for auth, has_password, decides in (
        ({}, True, True),
        ({"enabled": None}, True, True),
        ({"enabled": True}, True, False),
        ({"enabled": False}, False, False),
    ):
        objects = render({"auth": auth})
        assert ("auth-new-clusters-only" in settings_of(objects)) == decides
        assert ("auth-root-password-file" in settings_of(objects)) == has_password
        assert settings_of(objects)["peer-secret-name"] == "kvd-peer"
        for pod in pod_of(objects), helm_test_pod(objects):
            assert ("KVCTL_PASSWORD_FILE" in str(pod["spec"])) == has_password


def test_the_quickstart_shows_the_files_of_its_example():
    files = [ROOT / "client/examples/kubernetes" / name for name in ("kvd-values.yaml", "greeter.py")]
    assert blocks("docs/getting-started/kubernetes.md", "How it works") == [file.read_text() for file in files]
    render(files=files[:1])


def test_the_chart_accepts_the_values_of_the_pages(folder):
    pages = [
        blocks("docs/operate/kubernetes-security.md", h)[0]
        for h in ("Users", "ServiceAccount tokens", "Expose kvd with a LoadBalancer or NodePort")
    ]
    pages += [
        blocks("docs/operate/kubernetes-recovery.md", "Enable backups")[2],
        blocks("docs/operate/monitoring.md", "Set up Prometheus and Grafana")[0],
    ]
    for values in pages:
        (folder / "values.yaml").write_text(values)
        assert render(SECURED, files=[folder / "values.yaml"]) != render(SECURED)


def test_the_chart_accepts_each_restore_command():
    for heading in "From the continuous backup", "From a file on your machine", "From a PersistentVolumeClaim":
        command = blocks("docs/operate/kubernetes-recovery.md", heading)[0].replace("\\\n", "")
        assert "restore-from" in settings_of(render(extra=shlex.split(re.search(r"values.yaml (.*)", command)[1])))


def test_the_restore_command_of_a_recovery_plan_works_after_each_earlier_restore():
    """The plan doesn't know the user's values file, so it has to use --reuse-values."""
    plans = (ROOT / "tests/unit/client/recovery/backup.txt").read_text()
    command = shlex.split(re.search(r"--reuse-values (--set restore.enabled=true .*)", plans)[1])
    backup = {"backup": {"url": "s3://bucket/kvd", "secretName": "backup"}}
    for source in (
        {"upload": True},
        {"pvc": {"claim": "old", "file": "old.db"}},
        {"url": "s3://old/kvd", "clusterId": "ff", "time": "2026-05-04T12:30:00Z"},
        {"url": "s3://old/kvd", "revision": 7},
    ):
        assert render(backup | {"restore": {"source": source}}, extra=command) == render(backup, extra=command)


def test_quota_and_log_level_do_not_restart_pods():
    plain = render()
    changed = render({"config": {"log-level": "debug", "quota-backend-bytes": "1Gi"}})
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


def test_a_restore_has_a_fixed_revision_jump_only_if_the_user_chose_one():
    def jump(**restore):
        values = {"restore": {"enabled": True, "source": {"url": "s3://b"}, **restore}}
        return settings_of(render(values)).get("restore-bump-revision")

    assert jump() is None
    assert jump(bumpRevision=10**9) is None  # --reuse-values passes this default of chart 0.4.0.
    assert jump(bumpRevision=0) == 0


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
    backup = {"url": "file:///mnt/kvd", "allowUnencrypted": True}
    objects = render({"backup": backup, "extraVolumeMounts": [{"name": "shared", "mountPath": "/mnt/"}]})
    assert settings_of(objects)["backup-key-file"] == "none"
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


def test_the_schema_has_no_settings_that_the_values_lack():
    schema = json.loads((CHART / "values.schema.json").read_text())
    values = yaml.safe_load((CHART / "values.yaml").read_text())
    # `enabled` is a parent chart's condition.
    assert set(schema["properties"]) - set(values) == {"enabled", "namespaceOverride"}


def test_a_namespace_override_is_rejected_with_the_way_to_keep_the_cluster():
    with pytest.raises(Refused, match="namespaceOverride=other.*--namespace=other.*don't just delete") as refused:
        template({"namespaceOverride": "other"})
    page, anchor = re.search(r"(\S+\.md)#(\S+)", str(refused.value)).groups()
    heading = "A release with namespaceOverride"
    assert anchor == heading.lower().replace(" ", "-") and "--take-ownership" in blocks(page, heading)[0]
    # Argo CD users keep their cluster by changing the release's namespace.
    assert render({"namespaceOverride": "other"}, namespace="other") == render(namespace="other")


def test_every_setting_is_a_flag_of_kvd():
    known = flags_of_kvd()
    for values, files in CASES.values():
        objects = render(values, files=files)
        for settings in (settings_of(objects), runtime_settings_of(objects)):
            assert set(settings) <= known


def test_every_flag_of_kvd_can_be_set_in_one_place():
    examples = {
        "auto-compaction-mode": "periodic",
        "auto-compaction-retention": 0,
        "bootstrap-on-total-loss": "halt",
        "busy-poll": True,
        "election-timeout": 2500,
        "heartbeat-interval": 50,
        "initial-cluster-token": "it's mine",
        "leader-priority": "kvd-0=2",
        "log-level": "debug",
        "max-voters": 5,
        "memory-bytes": 2**30,
        "quota-backend-bytes": 2**32,
        "shutdown-delay": "0s",
        "shutdown-drain-timeout": "1m",
        "shutdown-guard-max-wait": "600s",
        "standby-learners": True,
    }
    defaults = settings_of(render())
    for flag in sorted(flags_of_kvd()):
        value = examples.get(flag, 2048 if flag.endswith("-bytes") else "1s")
        try:
            objects = render({"config": {flag: value}})
        except Refused as refused:
            advice = f"config.{flag}: (set [a-zA-Z. ]+ instead|this flag is managed by the chart)"
            assert re.search(advice, str(refused)), flag
            continue
        assert flag not in defaults or flag in examples or flag == "cors", flag
        wanted = f"{defaults[flag]},{value}" if flag == "cors" else value
        assert (settings_of(objects) | runtime_settings_of(objects))[flag] == wanted, flag


def test_large_numbers_in_config_stay_integers():
    config = {"auto-compaction-mode": "revision", "auto-compaction-retention": 10_000_000, "quota-backend-bytes": 2**32}
    text = template({"config": config})
    assert "auto-compaction-retention: 10000000\n" in text and "quota-backend-bytes: 4294967296\n" in text


def test_the_defaults_of_the_chart_are_those_that_its_values_describe():
    (described,) = re.findall(r"own defaults are (.*?)\nconfig:", (CHART / "values.yaml").read_text(), re.S)
    defaults = yaml.safe_load("\n".join(re.findall("`(.*?)`", described)))
    assert len(defaults) == 5 and defaults.items() <= settings_of(render()).items()
    assert runtime_settings_of(render()) == {"log-level": "info", "quota-backend-bytes": 0}


def test_the_default_after_total_loss_depends_on_persistence():
    loss = "bootstrap-on-total-loss"
    assert settings_of(render())[loss] == "halt"
    assert loss not in settings_of(render({"persistence": {"enabled": False}}))
    backup = {"url": "s3://b/p", "secretName": "mine"}
    assert settings_of(render({"persistence": {"enabled": False}, "backup": backup}))[loss] == "restore"


def test_the_cluster_token_is_the_same_as_in_earlier_charts():
    assert settings_of(render(name="a", namespace="b"), "a-kvd")["initial-cluster-token"] == "b/a-kvd"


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
    settings = settings_of(render({"config": {"memory-bytes": "1GiB", "auto-compaction-retention": "7d"}}))
    assert (settings["memory-bytes"], settings["auto-compaction-retention"]) == (2**30, "7d")


def test_the_value_for_openshift_leaves_no_fixed_id(folder):
    (folder / "values.yaml").write_text(blocks("docs/operate/kubernetes.md", "OpenShift")[0])
    objects = render(SECURED, files=[folder / "values.yaml"])
    for pod in pod_of(objects), helm_test_pod(objects):
        assert not re.search(r"\b(runAsUser|runAsGroup|fsGroup):", yaml.dump(pod))
        assert pod["spec"]["securityContext"]["runAsNonRoot"]


def test_helm_lint_passes():
    result = subprocess.run(
        ["helm", "lint", "--strict", "--kube-version", "1.34.0", CHART], capture_output=True, text=True
    )
    assert result.returncode == 0, result.stdout + result.stderr


def leaves(values, path=()):
    for key, value in values.items():
        if isinstance(value, dict) and value:
            yield from leaves(value, (*path, key))
        else:
            yield (*path, key)


@pytest.mark.parametrize("chart_label, refused", [("kvd-0.2.0", True), ("postgresql-16.0.0", False)])
def test_a_new_name_does_not_replace_a_cluster_whose_pods_have_no_settings_annotation(folder, chart_label, refused):
    installed = render({"fullnameOverride": "store"})["StatefulSet", "store"]
    del installed["spec"]["template"]["metadata"]["annotations"]
    installed["metadata"]["annotations"] = {"meta.helm.sh/release-name": "kvd"}
    installed["metadata"]["labels"]["helm.sh/chart"] = chart_label
    # `helm template` has no API server, so this copy of the chart looks up its StatefulSets in a file.
    chart = shutil.copytree(CHART, folder / "kvd")
    (chart / "installed.json").write_text(json.dumps({"items": [installed]}))
    checks = chart / "templates/_upgrade.tpl"
    lookup = 'lookup "apps/v1" "StatefulSet" .Release.Namespace ""'
    checks.write_text(checks.read_text().replace(lookup, '.Files.Get "installed.json" | fromJson'))

    with pytest.raises(Refused, match="would replace the cluster store") if refused else contextlib.nullcontext():
        template(chart=chart, extra=["--is-upgrade"])
    assert ("StatefulSet", "store") in render({"fullnameOverride": "store"}, chart=chart, extra=["--is-upgrade"])
