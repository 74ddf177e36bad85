"""Changes the values of a running release, to right and to wrong ones. README.md explains how to run these tests."""

import json
import re
import secrets
import shlex
import shutil
import textwrap
from concurrent.futures import ThreadPoolExecutor

import pytest
import yaml

from kvdtest.chart.helm import CHART, template
from kvdtest.k8s.clients import kvctl
from kvdtest.k8s.commands import await_condition, sh
from kvdtest.k8s.release import Release
from kvdtest.k8s.steps import await_kvctl, await_said, check_secured, in_pod, judge, lose_volumes, read_secret, settle
from kvdtest.printed import blocks

pytestmark = [pytest.mark.long, pytest.mark.k8s, pytest.mark.needs("kubectl", "helm"), pytest.mark.xdist_group("k8s")]

PAUSE = 2  # These scenarios measure no gaps, so a light load is enough.
# A right and a wrong change for each group of values.yaml, and for those of its first group that reach the pods.
CHANGES = {
    "image": ("image.pullPolicy=Never", "image.tag=missing"),
    "resources": ("resources.limits.memory=600Mi", "resources.requests.cpu=1000"),
    "tls": ("tls.client.generate=true,tls.client.allowPlaintext=true", "tls.client.secretName=missing"),
    "auth": ("auth.enabled=true", "auth.enabled=true,auth.secretName=missing"),
    "backup": (
        "backup.url=file:///b,backup.secretName=mine,extraVolumes[0].name=b,"
        "extraVolumeMounts[0].name=b,extraVolumeMounts[0].mountPath=/b",
        "backup.url=s3://bucket,backup.secretName=missing",
    ),
    "limits": ("config.max-txn-ops=256,quotas./a/.keys=5", "config.max-txn-ops=many"),
    "restore": (
        "restore.enabled=true,restore.source.upload=true,config.initial-cluster-token=other",
        "restore.enabled=true,restore.source.pvc.claim=missing,restore.source.pvc.file=f",
    ),
    "peer": ("peer.secretName=mine", "peer.secretName=other-key"),
    "placement": ("tolerations[0].operator=Exists", "nodeSelector.missing=label"),
    "shutdown": ("config.shutdown-delay=3s", "probes.readiness.initialDelaySeconds=3000"),
    "raft": ("config.election-timeout=2000", "config.election-timeout=400"),
    "names": ("commonLabels.team=a", "nameOverride=other"),
    "additions": (
        "extraEnv[0].name=A,extraEnv[0].value=b",
        "initContainers[0].name=a,initContainers[0].image=localhost/no:1",
    ),
}
REFUSED = {"raft": "election-timeout", "names": "would replace the cluster"}


def upgrade(release, *flags, check=True):
    return sh(release.helm, "upgrade", "kvd", CHART, "-n", release.namespace, "--reuse-values", *flags, check=check)


def objects_to_keep(release, *flags):
    """The option that follows the advice of an upgrade which old pods wouldn't survive."""
    error = upgrade(release, *flags, check=False).stderr
    advice = yaml.safe_load(re.search(r"extraObjects:(\n  - .*)+", error)[0])
    return f"--set-json=extraObjects={json.dumps(advice['extraObjects'])}"


def assert_installed_as_rendered(release):
    """Argo CD must get the same objects from `helm template` as Helm has applied."""

    def objects(text):
        return {(each["kind"], each["metadata"]["name"]): each for each in yaml.safe_load_all(text) if each}

    get = (release.helm, "get", "-n", release.namespace)
    values = json.loads(sh(*get, "values", "kvd", "--all", "--output=json").stdout)
    rendered = template(values, namespace=release.namespace, extra=["--skip-tests"])
    assert objects(sh(*get, "manifest", "kvd").stdout) == objects(rendered)


def roll_back(release):
    sh(release.helm, "rollback", "kvd", "1", "-n", release.namespace)
    release.await_updated()


def uids(release):
    return {name: pod["metadata"]["uid"] for name, pod in release.pods().items()}


def restart_old_pods_midway(release, load, *flags):
    """Upgrades only kvd-2. Then one old pod gets a new process, and the other is created again."""
    before = uids(release)
    upgrade(release, "--set=updateStrategy.partition=2", *flags)
    await_condition("the end of the old kvd-2", lambda: uids(release).get("kvd-2") != before["kvd-2"])
    # The kubelet refreshes the files of a pod that has changed. Otherwise that would take a minute.
    release.k("annotate", "pod", "kvd-0", "--overwrite", f"refresh={secrets.token_hex(4)}")
    release.kill_process("kvd-0")
    settle(load, 3)
    release.k("delete", "pod", "kvd-1", "--grace-period=1")
    await_condition(
        "a put at kvd-1",
        lambda: in_pod(release, "kvd-1", "put", "k", "v", "--user=load:secret", check=False).returncode == 0,
    )
    settle(load, 3)


def log_the_load_in(release, monkeypatch):
    in_pod(release, "kvd-0", "user", "add", "load:secret")
    in_pod(release, "kvd-0", "user", "grant-role", "load", "root")
    monkeypatch.setenv("KVCTL_USER", "load:secret")


@pytest.mark.parametrize("group", CHANGES)
def test_a_change_of(group, release, monkeypatch, report):
    right, wrong = CHANGES[group]
    release.install()
    for name, key in ("mine", read_secret(release, "kvd-peer")["keys"]), ("other-key", secrets.token_hex(32)):
        release.k("create", "secret", "generic", name, f"--from-literal=keys={key}")
    log_the_load_in(release, monkeypatch)
    cluster, ids = release.cluster_id(), release.ids()
    with release.load(PAUSE) as load:
        if group in REFUSED:
            assert REFUSED[group] in upgrade(release, f"--set={wrong}", check=False).stderr
        else:
            restart_old_pods_midway(release, load, f"--set={wrong}")
            roll_back(release)
        restart_old_pods_midway(release, load, f"--set={right}")
        release.ready(3)
        roll_back(release)
        settle(load, 3)
    judge(release, load, cluster, 3)
    assert release.ids() == ids, "a member was replaced"
    report(load.report())


def test_old_pods_survive_a_new_service_account(options, release, monkeypatch, report):
    release.helm = options.other_helm or release.helm
    # With authentication, a new pod needs the API server to get the root password.
    release.install(auth={"enabled": True}, serviceAccount={"annotations": {"cloud-role": "backup"}})
    assert_installed_as_rendered(release)
    log_the_load_in(release, monkeypatch)
    cluster = release.cluster_id()
    assert "ServiceAccount" in objects_to_keep(release, "--set=serviceAccount.create=false,serviceAccount.name=kvd")
    flags = ["--set=serviceAccount.name=other"]
    flags.append(objects_to_keep(release, *flags))
    with release.load(PAUSE) as load:
        restart_old_pods_midway(release, load, *flags)
        assert_installed_as_rendered(release)
        assert release.get("serviceaccount", "kvd")["metadata"]["annotations"]["cloud-role"] == "backup"
        upgrade(release, "--set=updateStrategy.partition=0")
        release.await_updated()
        upgrade(release, "--set-json=extraObjects=[]")
        settle(load, 3)
    assert release.k("get", "serviceaccount", "kvd", check=False).returncode != 0
    judge(release, load, cluster, 3)
    report(load.report())


def test_the_labels_of_the_pods_stay(release, report):
    release.install(replicaCount=0, fullnameOverride="kvd")
    assert "would replace the cluster" in upgrade(release, "--set=fullnameOverride=other", check=False).stderr
    refusal = upgrade(release, "--set=nameOverride=other", check=False).stderr
    assert release.get("service", "kvd")["spec"]["selector"]["app.kubernetes.io/name"] == "kvd"
    upgrade(release, "--set=nameOverride=other", *re.search("Add (--set \\S+)", refusal)[1].split())
    report()


def test_a_new_alias_does_not_replace_the_cluster(release, folder, report):
    def install(values):
        dependencies = [{"name": "kvd", "version": "*", "alias": alias} for alias in values]
        parent = {"apiVersion": "v2", "name": "shop", "version": "1.0.0", "dependencies": dependencies}
        (folder / "Chart.yaml").write_text(yaml.dump(parent))
        stopped = json.dumps({alias: {"replicaCount": 0} | own for alias, own in values.items()})
        command = (release.helm, "upgrade", "--install", "kvd", folder, "-n", release.namespace, "-f", "-")
        return sh(*command, stdin=stopped, check=False).stderr

    def clusters():
        return {each["metadata"]["name"]: each["metadata"]["uid"] for each in release.get("statefulsets")["items"]}

    (folder / "charts").mkdir()
    (folder / "charts/kvd").symlink_to(CHART)
    install({"first": {}})
    before = clusters()
    kept = dict(re.findall(r"(\w+Override)=([-\w]+)", install({"renamed": {}})))
    install({"renamed": kept, "second": {"fullnameOverride": "second"}})
    assert set(clusters()) == {"kvd-first", "second"} and before.items() <= clusters().items()
    report()


def chart_with_namespace_override(folder):
    """A copy of the chart that installs into namespaceOverride and records that in a Secret, as 0.3.0 did."""
    chart = shutil.copytree(CHART, folder / "kvd")
    for file in (chart / "templates").rglob("*.*"):
        file.write_text(file.read_text().replace(".Release.Namespace", ".Values.namespaceOverride"))
    record = {"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "kvd-kvd-namespace"}}
    record["stringData"] = {"namespace": "{{ .Values.namespaceOverride }}"}
    (chart / "templates/record.yaml").write_text(yaml.dump(record))
    return chart


def test_a_release_moves_to_the_namespace_of_its_pods(folder, options, release, report):
    with Release(options, "kvd-ops") as ops:
        ops.install(chart=chart_with_namespace_override(folder), namespaceOverride=release.namespace)
        cluster = release.cluster_id()
        for flags in (), ("--set=namespaceOverride=",), ("--set=namespaceOverride=null",):
            assert "CHANGELOG.md#a-release-with-namespaceoverride" in upgrade(ops, *flags, check=False).stderr
        (commands,) = blocks("CHANGELOG.md", "A release with namespaceOverride")
        release.values_file = json.loads(release.values({}))
        with release.load(PAUSE) as load:
            release.shell(commands.replace("-n ops", f"-n {ops.namespace}"))
            release.await_updated()
            settle(load, 3)
        assert ops.get("secrets")["items"] == []
    upgrade(release)
    assert_installed_as_rendered(release)
    judge(release, load, cluster, 3)
    report(load.report())


def test_larger_volumes(release, report):
    def versions():
        return [each["metadata"]["resourceVersion"] for each in release.get("service,networkpolicy,role")["items"]]

    release.install()
    cluster, pods, before = release.cluster_id(), uids(release), versions()
    refusal = upgrade(release, "-f", CHART / "values-production.yaml", check=False).stderr
    assert versions() == before
    patch, orphan, repeat = blocks("docs/operate/kubernetes.md", "Grow the volumes")[0].splitlines()
    assert f"{patch} &&\n  {orphan}" in refusal.replace(release.namespace, "kvd")
    release.values_file["persistence"] = {"size": "50Gi"}
    with release.load(PAUSE) as load:
        patched = release.shell(patch, check=False)
        assert patched.returncode == 0 or "must support resize" in patched.stderr
        release.shell(orphan)
        assert "cannot change" in upgrade(release, "--set=persistence.enabled=false", check=False).stderr
        settle(load, 3)
        release.shell(repeat)
        release.await_updated()
        assert uids(release) == pods and not release.restarts()
        release.shell(blocks("docs/operate/kubernetes-recovery.md", "Replace a lost volume")[0])
        release.ready(3)
    assert release.get("pvc", "data-kvd-1")["spec"]["resources"]["requests"]["storage"] == "50Gi"
    judge(release, load, cluster, 3)
    report("resized" if patched.returncode == 0 else "this StorageClass cannot resize", load.report())


def test_first_install_with_a_missing_image(release, report):
    release.install(wait=False, image={"repository": "localhost/missing"})
    await_condition("three pods", lambda: len(release.pods()) == 3)
    release.install(wait=False)
    await_condition("the advice", lambda: "run: kubectl" in release.log("kvd-2"))
    release.shell(re.search("run: (kubectl .*)", release.log("kvd-2"))[1])
    release.ready(3)
    nodes = {release.node_of(pod) for pod in release.pods()}
    assert len(nodes) == min(3, len(release.get("nodes")["items"])), "pods share a node, although another is free"
    report()


def test_restore_from_a_local_file(release, folder, report):
    release.install()
    lost = release.cluster_id()
    in_pod(release, "kvd-0", "put", "k", "v")
    assert kvctl(release.endpoint(), "snapshot", "save", folder / "last.db", timeout="60s").returncode == 0
    lose_volumes(release, pods := sorted(release.pods()))
    await_said(release, pods, "all members are empty, but cluster")
    (text,) = blocks("docs/operate/kubernetes-recovery.md", "From a file on your machine")
    *first, forget, wait, send = (
        text.replace("1f2e3d4c5b6a7988", f"{lost:x}").replace("last.db", f"{folder}/last.db").splitlines()
    )
    release.shell("\n".join(first))
    await_condition("forget", lambda: (done := release.shell(forget, check=False)).returncode == 0 or done.stderr)
    release.shell(f"timeout 300 sh -c {shlex.quote(wait)}")
    release.shell(send)
    release.ready(3)
    assert in_pod(release, "kvd-2", "get", "k").stdout == "v"
    report()


def test_first_install_with_a_missing_storage_class(release, report):
    def install(storage_class, **values):
        # With this retention policy, a careless deletion of the StatefulSet would delete the data.
        persistence = {"size": "1Gi", "storageClass": storage_class, "retentionPolicy": {"whenDeleted": "Delete"}}
        release.install(wait=False, persistence=persistence, **values)

    def volumes():
        return {claim["metadata"]["name"]: claim["spec"].get("volumeName") for claim in release.get("pvc")["items"]}

    (advice,) = blocks("docs/operate/kubernetes.md", "Pods stay Pending because of a wrong StorageClass")
    install("missing")
    await_condition("three pods", lambda: len(release.pods()) == 3)
    refusal = upgrade(release, "--set=persistence.storageClass=", check=False).stderr
    assert advice in textwrap.dedent(refusal.replace(release.namespace, "kvd").partition("got a volume:\n")[2])
    release.shell(advice)
    install("")
    release.ready(3)
    in_pod(release, "kvd-0", "put", "k", "v")

    # The same mistake in a running cluster must cost neither data nor a restart.
    bound, pods = volumes(), uids(release)
    release.shell(advice)
    install("missing", replicaCount=5)
    await_condition("five pods", lambda: len(release.pods()) == 5)
    release.shell(advice)
    release.shell(advice)  # It must be safe to repeat.
    assert (volumes(), uids(release)) == (bound, pods)
    install("", replicaCount=5)
    release.ready(5)
    assert in_pod(release, "kvd-4", "get", "k").stdout == "v"
    report()


def test_an_arbitrary_user_id_under_a_resource_quota(release, report):
    release.k("create", "quota", "all", "--hard=requests.cpu=2,requests.memory=2Gi,limits.memory=4Gi")
    release.install(
        podSecurityContext={"runAsUser": 1000680000, "runAsGroup": 0, "fsGroup": 1000680000},  # As on OpenShift.
        auth={"enabled": True},
        tls={"client": {"generate": True}},
    )
    check_secured(release)  # It includes helm test.
    report()


def test_a_password_is_rotated_without_downtime(release, report):
    def put(user):
        password = read_secret(release, "kvd-users")[user]
        return kvctl(release.endpoint(), "--insecure-credentials", f"--user={user}:{password}", "put", "/shop/k", "v")

    def old_user_works():
        assert (result := put("shop")).returncode == 0, result.stderr

    add_password, values, wait = blocks("docs/operate/kubernetes-security.md", "Rotate a password without downtime")
    users = yaml.safe_load(values)["auth"]["users"]
    release.shell(blocks("docs/operate/kubernetes-security.md", "Passwords")[0])
    release.install(auth={"enabled": True, "users": {"shop": users["shop"]}})
    pods = uids(release)
    await_condition("the first user", lambda: put("shop").returncode == 0)
    release.shell(add_password)
    release.install(auth={"enabled": True, "users": users})
    with ThreadPoolExecutor() as pool:
        waiting = pool.submit(release.shell, f"timeout 300 sh -c {shlex.quote(wait)}")
        await_condition("the second user", lambda: old_user_works() or waiting.done())
        waiting.result()

    def only_the_new_user_works():
        assert (result := put("shop-2")).returncode == 0, result.stderr
        return "authentication failed" in put("shop").stderr

    assert not only_the_new_user_works()
    release.install(auth={"enabled": True, "users": {"shop-2": users["shop-2"]}})
    await_condition("the old user's deletion", only_the_new_user_works)
    assert uids(release) == pods
    report()


def test_authentication_is_turned_off_with_an_own_root_secret(release, report):
    release.k("create", "secret", "generic", "mine", f"--from-literal=password={secrets.token_hex()}")
    release.install(auth={"enabled": True, "secretName": "mine"})
    upgrade(release, "--set=auth.enabled=false,auth.secretName=")
    release.await_updated()
    release.shell(
        blocks("docs/operate/kubernetes-security.md", "Disable authentication")[0].replace("kvd-root", "mine")
    )
    in_pod(release, "kvd-0", "put", "k", "v")
    report()


def test_the_password_outlives_the_release(release, report):
    secured = {"auth": {"enabled": True}, "tls": {"client": {"generate": True}}}
    release.install()
    exposed = upgrade(release, "--set=auth.enabled=true,service.type=NodePort", check=False)
    assert "could expose running pods" in exposed.stderr
    release.install(**secured).await_updated()
    upgrade(release, "--set=service.type=NodePort")
    made = [read_secret(release, name) for name in ("kvd-root", "kvd-auto-ca")]
    roll_back(release)
    assert "unless it was enabled earlier" in sh(release.helm, "get", "notes", "kvd", "-n", release.namespace).stdout
    assert in_pod(release, "kvd-0", "put", "k", "v", check=False).returncode != 0
    release.shell(blocks("docs/operate/kubernetes-security.md", "Disable authentication")[0])
    in_pod(release, "kvd-0", "put", "k", "v")
    release.uninstall()
    release.install(**secured).ready(3)
    assert [read_secret(release, name) for name in ("kvd-root", "kvd-auto-ca")] == made
    await_kvctl(release, "kvd-0", "get", "k")
    report()


def test_apply_twice(release, report):
    secured = {"auth": {"enabled": True}, "tls": {"client": {"generate": True}}}
    for values in {"auth": {}}, {"auth": {}}, secured, secured:
        text = template(json.loads(release.values(values)), namespace=release.namespace)
        sh("kubectl", "apply", "-f", "-", stdin=text)
        release.await_updated()
        await_kvctl(release, "kvd-0", "put", "k", "v")
    release.k("delete", "statefulset", "kvd")
    report()


def test_helm_test_fails_without_the_bucket(release, report):
    release.install()  # New members would wait for the bucket, because it may have a backup.
    release.install(backup={"url": "s3://missing/kvd?endpoint=http://127.0.0.1:1", "allowUnencrypted": True})
    tested = sh(release.helm, "test", "kvd", "-n", release.namespace, "--logs", check=False)
    assert tested.returncode != 0 and re.search("(?i)fail.*backup|backup.*fail", tested.stdout), tested.stdout
    report()
