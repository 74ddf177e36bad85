"""Tests of the Helm chart: renders it and checks the result.

KVD_REWRITE=1 rewrites the golden files; read the difference before you commit it.
"""

import json
import os
import pathlib
import re
import subprocess
import sys
import tempfile
import unittest

import yaml

from bad_values import BAD
from cases import CASES
from helm import CHART, ROOT, Helm, Refused, skip, tool

BIN = pathlib.Path(os.environ.get("KVD_BIN", ROOT / "build/release/bin"))
GOLDEN = pathlib.Path(__file__).resolve().parent / "golden"


def pod_of(objects, name="kvd"):
    return objects["StatefulSet", name]["spec"]["template"]


def settings_of(objects, name="kvd"):
    return yaml.safe_load(objects["ConfigMap", name]["data"]["kvd.yaml"])


def runtime_settings_of(objects, name="kvd"):
    return yaml.safe_load(objects["ConfigMap", f"{name}-runtime"]["data"]["kvd.yaml"])


def monitored(**metrics):
    return {"metrics": {"serviceMonitor": {"enabled": True}, "prometheusRule": {"enabled": True},
                        "dashboard": {"enabled": True}, **metrics}}


def alerts_of(objects, name="kvd"):
    return {rule["alert"]: rule for rule in objects["PrometheusRule", name]["spec"]["groups"][0]["rules"]}


def dashboard_of(objects, name="kvd"):
    (text,) = objects["ConfigMap", f"{name}-dashboard"]["data"].values()
    return json.loads(text)


def flags_of_kvd():
    """Flags that have an effect, from `kvd --help`."""
    said = subprocess.run([BIN / "kvd", "--help"], capture_output=True, text=True).stdout
    return set(re.findall(r"^  --([a-z-]+)", said.split("Other:")[0], re.M))


def lines(text):
    """Lines that are not empty. Helm 3 and Helm 4 differ in empty lines."""
    return [line for line in text.splitlines() if line]


class ChartTest(unittest.TestCase):
    def setUp(self):
        self.helm = Helm(HELM)

    def render(self, values=None, **options):
        return self.helm.objects(values, **options)

    def test_rendered_objects_match_the_golden_files(self):
        for case, (values, files) in CASES.items():
            with self.subTest(case):
                text = self.helm.template(values, files=files)
                golden = GOLDEN / f"{case}.yaml"
                if os.environ.get("KVD_REWRITE"):
                    golden.write_text(text)
                self.assertEqual(lines(text), lines(golden.read_text()))

    def test_rendering_is_deterministic(self):
        for values, files in CASES.values():
            self.assertEqual(self.helm.template(values, files=files),
                             self.helm.template(values, files=files))

    def test_only_the_peer_service_publishes_pods_that_are_not_ready(self):
        objects = self.render()
        self.assertTrue(objects["Service", "kvd-peer"]["spec"]["publishNotReadyAddresses"])
        self.assertEqual(objects["StatefulSet", "kvd"]["spec"]["serviceName"], "kvd-peer")
        for service in ("kvd", "kvd-headless"):
            self.assertNotIn("publishNotReadyAddresses", objects["Service", service]["spec"])

    def test_the_role_grants_access_to_three_named_objects(self):
        rules = self.render()["Role", "kvd"]["rules"]
        self.assertEqual(rules, [
            {"apiGroups": ["apps"], "resources": ["statefulsets"], "resourceNames": ["kvd"],
             "verbs": ["get"]},
            {"apiGroups": [""], "resources": ["configmaps"], "resourceNames": ["kvd-cluster"],
             "verbs": ["get", "patch"]},
            {"apiGroups": [""], "resources": ["secrets"], "resourceNames": ["kvd-peer"],
             "verbs": ["get", "patch"]}])

    def test_members_can_write_only_the_empty_secrets_that_they_fill(self):
        for values, files in CASES.values():
            objects = self.render(values, files=files)
            filled = {name for flag, name in settings_of(objects).items() if flag.endswith("-secret-name")}
            self.assertEqual(filled, {name for rule in objects.get(("Role", "kvd"), {}).get("rules", [])
                                      if rule["resources"] == ["secrets"] for name in rule["resourceNames"]})
            for name in filled:
                self.assertEqual(set(objects["Secret", name]), {"apiVersion", "kind", "metadata", "type"})

    def test_a_generated_password_stays_in_memory(self):
        volumes = pod_of(self.render({"auth": {"enabled": True}}))["spec"]["volumes"]
        self.assertEqual(next(v for v in volumes if v["name"] == "root")["emptyDir"]["medium"], "Memory")

    def test_pods_without_api_access_get_no_token(self):
        for source in ("file", "none"):
            objects = self.render({"membership": {"desiredReplicas": {"source": source}},
                                   "rbac": {"create": False}, "peer": {"secretName": "mine"}})
            self.assertNotIn("serviceAccountToken", yaml.dump(pod_of(objects)))
            self.assertFalse([key for key in objects if key[0] in ("Role", "RoleBinding")])
        objects = self.render()
        self.assertFalse(pod_of(objects)["spec"]["automountServiceAccountToken"])
        self.assertIn("serviceAccountToken", yaml.dump(pod_of(objects)))

    def test_scaling_does_not_restart_pods(self):
        for source in ("apiserver", "file"):
            pods = [pod_of(self.render({"replicaCount": count,
                                        "membership": {"desiredReplicas": {"source": source}}}))
                    for count in (0, 1, 3, 5, 7)]
            for pod in pods:
                self.assertEqual(pod, pods[0])

    def test_a_changed_setting_restarts_the_pods(self):
        annotations = [pod_of(self.render(values))["metadata"]["annotations"]["checksum/config"]
                       for values in ({}, {"raft": {"electionTimeout": 2000}})]
        self.assertNotEqual(*annotations)

    def test_quota_and_log_level_do_not_restart_pods(self):
        plain = self.render()
        changed = self.render({"logLevel": "debug", "storage": {"quotaBackendBytes": "1Gi"}})
        self.assertEqual(pod_of(plain), pod_of(changed))
        self.assertEqual(runtime_settings_of(changed),
                         {"log-level": "debug", "quota-backend-bytes": 2**30})

    def test_force_new_cluster_does_not_restart_pods(self):
        force = {"recovery": {"forceNewCluster": {"pod": "kvd-2", "cluster": "1e5"}}}
        plain, forced = self.render(), self.render(force)
        self.assertEqual(pod_of(plain), pod_of(forced))
        self.assertEqual(runtime_settings_of(forced)["force-new-cluster"], "kvd-2=1e5")
        self.assertNotIn("force-new-cluster", runtime_settings_of(plain))

    def test_a_backup_is_mounted_where_kvd_looks_for_it(self):
        objects = self.render({"restore": {
            "enabled": True, "bumpRevision": 5000000000,
            "source": {"pvc": {"claim": "backups", "file": "daily/last.db"}}}})
        settings = settings_of(objects)
        self.assertEqual(settings["restore-from"], "/restore/daily/last.db")
        self.assertEqual(settings["restore-bump-revision"], 5000000000)
        spec = pod_of(objects)["spec"]
        volume = next(v for v in spec["volumes"] if v["name"] == "restore")
        self.assertEqual(volume["persistentVolumeClaim"], {"claimName": "backups", "readOnly": True})
        self.assertIn({"name": "restore", "mountPath": "/restore", "readOnly": True},
                      spec["containers"][0]["volumeMounts"])
        self.assertNotIn("restore", yaml.dump(pod_of(self.render())))

    def test_kvctl_finds_the_directory_in_which_kvd_waits_for_an_upload(self):
        objects = self.render({"restore": {"enabled": True, "source": {"upload": True}}})
        settings, spec = settings_of(objects), pod_of(objects)["spec"]
        self.assertEqual(settings["restore-from"], "-")
        self.assertIn({"name": "KVD_DATA_DIR", "value": settings["data-dir"]}, spec["containers"][0]["env"])
        self.assertNotIn("restore", [volume["name"] for volume in spec["volumes"]])

    def test_a_restore_from_a_url_gets_the_key_and_starts_no_backup(self):
        values = {"backup": {"secretName": "mine"},
                  "restore": {"enabled": True, "source": {"url": "s3://b", "revision": 3000000001}}}
        objects = self.render(values)
        self.assertLessEqual({"restore-from": "s3://b", "restore-to-revision": "3000000001",
                              "backup-key-file": "/run/kvd/backup/keys"}.items(), settings_of(objects).items())
        self.assertIn({"name": "backup", "mountPath": "/run/kvd/backup"},
                      pod_of(objects)["spec"]["containers"][0]["volumeMounts"])
        self.assertNotRegex(str(objects), "backup-url|KVD_BACKUP_URL|AWS_CA_BUNDLE|claimName")
        values["restore"]["enabled"] = False
        self.assertEqual(self.render(values), self.render())

    def test_a_backup_can_go_to_a_shared_volume_without_a_key(self):
        objects = self.render({"backup": {"url": "file:///mnt/kvd"},
                               "extraVolumeMounts": [{"name": "shared", "mountPath": "/mnt/"}]})
        self.assertEqual(settings_of(objects)["backup-url"], "file:///mnt/kvd")
        self.assertNotIn("/run/kvd/backup", str(objects))

    def test_the_disruption_budget_is_always_one(self):
        for count in (1, 3, 5):
            budget = self.render({"replicaCount": count})["PodDisruptionBudget", "kvd"]["spec"]
            self.assertEqual(budget["maxUnavailable"], 1)

    def test_no_file_is_mounted_by_subpath(self):
        for values, files in CASES.values():
            self.assertNotIn("subPath", self.helm.template(values, files=files))

    def test_the_selector_never_changes(self):
        wanted = {"app.kubernetes.io/name": "kvd", "app.kubernetes.io/instance": "kvd",
                  "app.kubernetes.io/component": "server"}
        for values, files in CASES.values():
            objects = self.render(values, files=files)
            spec = objects["StatefulSet", "kvd"]["spec"]
            self.assertEqual(spec["selector"]["matchLabels"], wanted)
            self.assertLessEqual(wanted.items(), spec["template"]["metadata"]["labels"].items())
            for (kind, _), thing in objects.items():
                if kind == "Service":
                    self.assertEqual(thing["spec"]["selector"], wanted)

    def test_volume_claims_have_nothing_that_changes(self):
        claim = self.render()["StatefulSet", "kvd"]["spec"]["volumeClaimTemplates"][0]
        self.assertEqual(claim["metadata"], {"name": "data"})

    def test_long_names_are_cut_and_stay_unique(self):
        long = [{"name": "r" * 53}, {"name": "r" * 52 + "q"}, {"name": "r" * 53, "other": "x" * 63},
                {"name": "r" * 53, "other": "x" * 62 + "y"}]
        seen = set()
        for one in long:
            values = {"fullnameOverride": one["other"]} if "other" in one else {}
            objects = self.helm.objects(values, name=one["name"])
            for kind, name in objects:
                self.assertLessEqual(len(name), 52, (kind, name))
            self.assertFalse(seen & set(objects))
            seen |= set(objects)

    def test_a_name_that_is_invalid_for_a_service_is_refused(self):
        for release in ("1kvd", "my.kvd"):
            with self.assertRaises(Refused) as refused:
                self.helm.template(name=release)
            self.assertIn("set fullnameOverride", str(refused.exception))

    def test_the_test_pod_reaches_the_members(self):
        objects = self.render({"networkPolicy": {"allowClientsFrom": [{"podSelector": {}}]}})
        labels = objects["Pod", "kvd-test"]["metadata"]["labels"]
        allowed = [peer for rule in objects["NetworkPolicy", "kvd"]["spec"]["ingress"]
                   for peer in rule.get("from", [])]
        self.assertIn({"podSelector": {"matchLabels": labels}}, allowed)

    def test_other_namespaces_reach_the_client_port_only_with_tls_and_authentication(self):
        everybody = {"ports": [{"port": "client", "protocol": "TCP"}]}
        neighbours = everybody | {"from": [{"podSelector": {}}]}
        users = {"auth": {"enabled": True}}
        cases = [({}, neighbours), (users, neighbours)]
        for tls in {"secretName": "mine"}, {"issuerRef": {"name": "ca"}}:
            cases += [({"tls": {"client": tls}}, neighbours), ({"tls": {"client": tls}} | users, everybody),
                      ({"tls": {"client": tls | {"requireCertificates": True}}}, everybody)]
        for values, wanted in cases:
            self.assertIn(wanted, self.render(values)["NetworkPolicy", "kvd"]["spec"]["ingress"], values)

    def test_kvctl_logs_in_without_tls_only_if_the_members_have_none(self):
        for tls, wanted in ({}, 2), ({"secretName": "mine"}, 0):  # In the members and in `helm test`.
            text = self.helm.template({"auth": {"enabled": True}, "tls": {"client": tls}})
            self.assertEqual(text.count("KVCTL_INSECURE_CREDENTIALS"), wanted)

    def test_the_namespace_can_be_another(self):
        for (kind, name), thing in self.render({"namespaceOverride": "other"}).items():
            self.assertEqual(thing["metadata"].get("namespace"), "other", (kind, name))
        settings = settings_of(self.render({"namespaceOverride": "other"}))
        self.assertEqual(settings["kubernetes-namespace"], "other")

    def test_address_families_reach_every_service(self):
        objects = self.render({"service": {"ipFamilies": ["IPv6"], "ipFamilyPolicy": "SingleStack"}})
        for (kind, _), thing in objects.items():
            if kind == "Service":
                self.assertEqual(thing["spec"]["ipFamilies"], ["IPv6"])
                self.assertEqual(thing["spec"]["ipFamilyPolicy"], "SingleStack")

    def test_the_cluster_configmap_has_no_data(self):
        for values, files in CASES.values():
            marker = self.render(values, files=files).get(("ConfigMap", "kvd-cluster"))
            if marker is not None:
                self.assertNotIn("data", marker)

    def test_the_only_hook_is_helm_test(self):
        for values, files in CASES.values():
            for (kind, name), thing in self.render(values, files=files).items():
                hook = thing["metadata"].get("annotations", {}).get("helm.sh/hook")
                self.assertEqual(hook, "test" if kind == "Pod" else None, (kind, name))

    def test_every_value_is_used(self):
        text = "".join(path.read_text() for path in (CHART / "templates").rglob("*.*"))
        used = set(re.findall(r"(?:\.Values|\$v|\$root\.Values)\.([A-Za-z.]+)", text))
        for path in leaves(yaml.safe_load((CHART / "values.yaml").read_text())):
            parents = [path[:n] for n in range(1, len(path) + 1)]
            self.assertTrue(any(".".join(p) in used for p in parents), ".".join(path))

    def test_every_setting_is_a_flag_of_kvd(self):
        known = flags_of_kvd()
        for values, files in CASES.values():
            objects = self.render(values, files=files)
            for settings in (settings_of(objects), runtime_settings_of(objects)):
                self.assertLessEqual(set(settings), known)

    def test_every_flag_of_kvd_can_be_set_in_one_place(self):
        for flag in sorted(flags_of_kvd()):
            with self.subTest(flag):
                try:
                    settings = settings_of(self.render({"config": {flag: "1"}}))
                    self.assertEqual(settings[flag], "1")
                    self.assertNotIn(flag, settings_of(self.render()))
                except Refused as refused:
                    self.assertRegex(str(refused), f"config.{flag}: (set [a-zA-Z. ]+ instead"
                                                   "|the chart sets this flag itself)")

    def test_formats_of_the_compaction_retention(self):
        for values, retention in (({}, "1h"), ({"retention": 2}, "2"), ({"retention": "90m"}, "90m"),
                                  ({"mode": "revision", "retention": 10_000_000}, "10000000")):
            settings = settings_of(self.render({"compaction": values}))
            self.assertEqual(settings["auto-compaction-retention"], retention)

    def test_by_default_the_volume_is_the_limit_and_not_a_quota(self):
        for values, bytes_ in (({}, 0), ({"storage": {"quotaBackendBytes": "4Gi"}}, 4 * 2**30),
                               ({"storage": {"quotaBackendBytes": 0}}, 0),
                               ({"storage": {"quotaBackendBytes": 2**32}}, 2**32)):
            self.assertEqual(runtime_settings_of(self.render(values))["quota-backend-bytes"], bytes_,
                             values)

    def test_polling_is_off_unless_a_value_turns_it_on(self):
        self.assertIs(settings_of(self.render({}))["busy-poll"], False)
        self.assertIs(settings_of(self.render({"busyPoll": True}))["busy-poll"], True)

    def test_the_default_after_total_loss_depends_on_persistence(self):
        loss = "bootstrap-on-total-loss"
        self.assertEqual(settings_of(self.render())[loss], "halt")
        self.assertEqual(settings_of(self.render({"persistence": {"enabled": False}}))[loss],
                         "reinitialize")

    def test_the_token_comes_from_a_secret_or_from_the_name(self):
        self.assertEqual(settings_of(self.render())["initial-cluster-token"], "default/kvd")
        for values, secret, key in (
                ({"bootstrap": {"token": "x"}}, "kvd-bootstrap", "token"),
                ({"bootstrap": {"tokenSecret": {"name": "mine", "key": "k"}}}, "mine", "k")):
            objects = self.render(values)
            self.assertNotIn("initial-cluster-token", settings_of(objects))
            env = {e["name"]: e for e in pod_of(objects)["spec"]["containers"][0]["env"]}
            self.assertEqual(env["KVD_INITIAL_CLUSTER_TOKEN"]["valueFrom"]["secretKeyRef"],
                             {"name": secret, "key": key})
            self.assertEqual(("Secret", secret) in objects, secret == "kvd-bootstrap")

    def test_pods_meet_the_restricted_security_standard(self):
        for values, files in CASES.values():
            objects = self.render(values, files=files)
            specs = [pod_of(objects)["spec"], objects["Pod", "kvd-test"]["spec"]]
            for spec in specs:
                self.assertTrue(spec["securityContext"]["runAsNonRoot"])
                self.assertEqual(spec["securityContext"]["seccompProfile"]["type"],
                                 "RuntimeDefault")
                self.assertNotIn("hostPID", spec)
                self.assertNotIn("hostPath", yaml.dump(spec))
                self.assertFalse(spec.get("hostNetwork", False))
                for container in spec["containers"]:
                    context = container["securityContext"]
                    self.assertFalse(context["allowPrivilegeEscalation"])
                    self.assertTrue(context["readOnlyRootFilesystem"])
                    self.assertEqual(context["capabilities"], {"drop": ["ALL"]})

    def test_alerts_and_dashboard_select_only_their_release(self):
        own = r'app=~"a\\.b", team="c"'
        for values, selector in (
                (monitored(), 'job="a-kvd-peer", namespace="shop"'),
                (monitored(serviceMonitor={}, podMonitor={"enabled": True}), 'job="shop/a-kvd", namespace="shop"'),
                (monitored(selector=own), own)):
            objects = self.render(values, name="a", namespace="shop")
            queries = list(alerts_of(objects, "a-kvd").values())
            queries += [each for panel in dashboard_of(objects, "a-kvd")["panels"] for each in panel.get("targets", [])]
            for query in queries:
                self.assertIn(selector, query["expr"])
                self.assertNotRegex(query["expr"].replace("{" + selector, ""), r"\{|\$job|\$namespace")

    def test_only_the_peer_service_has_the_admin_port(self):
        # Its name is the job in the alerts.
        self.assertEqual([name for (kind, name), thing in self.render().items() if kind == "Service"
                          and any(port["name"] == "admin" for port in thing["spec"]["ports"])], ["kvd-peer"])

    def test_the_dashboards_of_two_releases_do_not_replace_each_other(self):
        one, other = (dashboard_of(self.render(monitored(), namespace=name)) for name in "ab")
        self.assertNotEqual(one["uid"], other["uid"])
        self.assertNotEqual(one["title"], other["title"])
        self.assertEqual([variable["name"] for variable in one["templating"]["list"]], ["datasource"])

    def test_the_alerts_are_those_of_the_plain_file(self):
        self.assertEqual(self.render(monitored(selector='job="kvd"'))["PrometheusRule", "kvd"]["spec"],
                         yaml.safe_load((CHART / "monitoring/alerts.yaml").read_text()))

    def test_alerts_can_be_linked_labelled_and_left_out(self):
        alerts = alerts_of(self.render(monitored(prometheusRule={
            "enabled": True, "runbookUrl": "https://wiki.example/kvd", "alertLabels": {"team": "a"},
            "disabled": ["KvdSlowPeer"]})))
        self.assertNotIn("KvdSlowPeer", alerts)
        self.assertEqual(alerts["KvdAlarm"]["labels"], {"severity": "critical", "team": "a"})
        self.assertEqual(alerts["KvdAlarm"]["annotations"]["runbook_url"], "https://wiki.example/kvd#kvdalarm")

    def test_a_stopped_release_has_no_alerts(self):
        self.assertNotIn(("PrometheusRule", "kvd"), self.render(monitored() | {"replicaCount": 0}))

    def test_console_and_logs_can_be_configured(self):
        config = {"console": False, "log-format": "json", "audit-log": "stdout", "audit-prefix": "/secrets/",
                  "warning-unary-request-duration": "1s"}
        self.assertLessEqual(config.items(), settings_of(self.render({"config": config})).items())
        self.assertLessEqual(set(config), flags_of_kvd())

    def test_bad_values_are_refused_with_their_name(self):
        self.assertGreaterEqual(len(BAD), 40)
        for values, name in BAD:
            with self.subTest(values):
                with self.assertRaises(Refused) as refused:
                    self.helm.template(values)
                said = str(refused.exception).replace("\n", " ")
                wanted = name if " " in name or "=" in name else name.replace("/", "[/.]")
                self.assertRegex(said, wanted if wanted != name else re.escape(name))

    def test_it_works_as_a_subchart(self):
        with tempfile.TemporaryDirectory() as folder:
            parent = pathlib.Path(folder) / "parent"
            (parent / "charts").mkdir(parents=True)
            (parent / "charts/kvd").symlink_to(CHART)
            (parent / "Chart.yaml").write_text(
                "apiVersion: v2\nname: parent\nversion: 1.0.0\n"
                "dependencies: [{name: kvd, version: '*', condition: kvd.enabled}]\n")
            values = {"global": {"imageRegistry": "r.example", "other": 1},
                      "kvd": {"enabled": True, "replicaCount": 1}}
            objects = self.helm.objects(values, chart=parent)
            image = pod_of(objects)["spec"]["containers"][0]["image"]
            self.assertTrue(image.startswith("r.example/kvd:"), image)
            values["kvd"]["enabled"] = False
            self.assertEqual(self.helm.objects(values, chart=parent), {})

    def test_helm_lint_passes(self):
        result = subprocess.run([HELM, "lint", "--strict", "--kube-version", "1.34.0", CHART],
                                capture_output=True, text=True)
        self.assertEqual(result.returncode, 0, result.stdout + result.stderr)

    def test_the_manifests_need_no_custom_resources(self):
        for path in (ROOT / "k8s").glob("*/kvd.yaml"):
            for thing in yaml.safe_load_all(path.read_text()):
                self.assertNotRegex(thing["apiVersion"], "monitoring.coreos.com|cert-manager.io", path)

    def test_the_manifests_are_up_to_date(self):
        result = subprocess.run([sys.executable, ROOT / "k8s/render.py", "--check"],
                                capture_output=True, text=True, env=os.environ | {"KVD_HELM": HELM})
        self.assertEqual(result.returncode, 0, result.stdout + result.stderr)


def leaves(values, path=()):
    for key, value in values.items():
        if isinstance(value, dict) and value:
            yield from leaves(value, (*path, key))
        else:
            yield (*path, key)


HELM = tool("helm")
if HELM is None:
    skip("helm not found; install it or set KVD_HELM")

if __name__ == "__main__":
    unittest.main(verbosity=2)
