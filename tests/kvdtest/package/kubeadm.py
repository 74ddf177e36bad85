"""Nodes of a control plane, with the real kubeadm, kubelet and containerd. They have no DNS and no kube-proxy."""

import json
import re
import shlex
import shutil

import yaml

from kvdtest.package.containers import TOOLS, ContainerHost, write_etcd_image, write_image
from kvdtest.package.machines import run

OLD, NEW = "1.33", "1.34"
ETCD_OF = {OLD: "3.5", NEW: "3.6"}
COMPONENTS = ("kube-apiserver", "kube-controller-manager", "kube-scheduler")
PAUSE = "localhost/pause:1"
# These checks look at the kernel's modules and swap, or need a worker or CoreDNS. All others must pass.
IGNORE = "--ignore-preflight-errors=SystemVerification,Swap,CreateJob,CoreDNSUnsupportedPlugins,CoreDNSMigration"
# The kubelet sets these for the whole kernel. A node sees files with the values instead.
SYSCTLS = {
    "vm/overcommit_memory": 1,
    "vm/panic_on_oom": 0,
    "kernel/panic": 10,
    "kernel/panic_on_oops": 1,
    "kernel/keys/root_maxkeys": 1000000,
    "kernel/keys/root_maxbytes": 25000000,
}
FILES = {
    "etc/containerd/config.toml": f"""version = 2
        [plugins."io.containerd.grpc.v1.cri"]
        sandbox_image = "{PAUSE}"
        restrict_oom_score_adj = true
        disable_apparmor = true""",
    # All pods use the node's network, but a node is ready only with such a file.
    "etc/cni/net.d/pods.conf": '{"cniVersion": "0.3.1", "name": "pods", "type": "loopback"}',
    "etc/systemd/system/kubelet.service": """[Service]
        EnvironmentFile=-/var/lib/kubelet/kubeadm-flags.env
        ExecStart=/usr/local/bin/kubelet --config=/var/lib/kubelet/config.yaml \
            --bootstrap-kubeconfig=/etc/kubernetes/bootstrap-kubelet.conf \
            --kubeconfig=/etc/kubernetes/kubelet.conf $KUBELET_KUBEADM_ARGS
        Restart=always
        RestartSec=3""",
}
KUBELET = {
    "apiVersion": "kubelet.config.k8s.io/v1beta1",
    "kind": "KubeletConfiguration",
    "cgroupDriver": "cgroupfs",
    "failSwapOn": False,
    "oomScoreAdj": 0,
    "localStorageCapacityIsolation": False,
    "imageGCHighThresholdPercent": 100,
    "evictionHard": {"memory.available": "100Mi"},
}


class Node(ContainerHost):
    downloads = "containerd curl iptables"

    def boot(self):
        super().boot()
        self.address = self.network.address(self.name)
        for path, text in FILES.items():
            (self.disk / path).parent.mkdir(parents=True, exist_ok=True)
            (self.disk / path).write_text(text)
        for name, value in SYSCTLS.items():
            self.run(f"file=$(mktemp); echo {value} >$file; mount --bind $file /proc/sys/{name}")
        self.run("""ln -sf /dev/null /dev/kmsg; : >/etc/resolv.conf
            ip route replace default via 10.0.0.254; sysctl net.ipv4.ip_forward=1
            mkdir .kube; ln -s /etc/kubernetes/admin.conf .kube/config
            systemctl daemon-reload; systemctl restart containerd""")
        self.load(write_image, PAUSE, {"sleep": shutil.which("sleep")}, Entrypoint=["sleep", "infinity"])

    def load(self, write, *arguments, **settings):
        write(self.disk / "root/image.tar", *arguments, **settings)
        self.run("ctr -n k8s.io images import image.tar")

    def install(self, release, with_etcd=False):
        """Installs the programs and images of a release of Kubernetes. A running kubelet is not restarted."""
        programs = TOOLS / f"kubernetes-{release}/bin"
        self.version = run(programs / "kubeadm", "version", "-o", "short").strip()
        self.run(f"ln -sf /tools/kubernetes-{release}/bin/kube{{adm,ctl,let}} /usr/local/bin")
        images = self.run(f"kubeadm config images list --kubernetes-version={self.version}")
        for name, program in re.findall(r"^(\S+/(\S+):\S+)$", images, re.M):
            if program in COMPONENTS:
                self.load(write_image, name, {program: programs / program})
            elif program != "etcd":  # It never runs, but kubeadm would try to pull it.
                self.run(f"ctr -n k8s.io images tag --force {PAUSE} {name}")
            elif with_etcd:
                self.load(write_etcd_image, name, ETCD_OF[release])

    def create_cluster(self, **settings):
        """Runs `kubeadm init`. `settings` are added to the ClusterConfiguration."""
        cluster = {
            "apiVersion": "kubeadm.k8s.io/v1beta4",
            "kind": "ClusterConfiguration",
            "kubernetesVersion": self.version,
            "controlPlaneEndpoint": f"{self.address}:6443",
            "dns": {"disabled": True},
            "proxy": {"disabled": True},
        }
        (self.disk / "root/cluster.yaml").write_text(yaml.dump_all([cluster | settings, KUBELET]))
        self.run(f"kubeadm init --config=cluster.yaml {IGNORE}")

    def join(self, first):
        key = first.run("kubeadm init phase upload-certs --upload-certs --config=cluster.yaml").split()[-1]
        command = first.run(f"kubeadm token create --print-join-command --certificate-key={key}").splitlines()[-1]
        self.run(f"{command} {IGNORE}")

    def configure_etcd(self, local):
        """Replaces the settings of the image in the cluster's `etcd.local`."""
        settings = yaml.safe_load(self.get("-n kube-system configmap kubeadm-config")["data"]["ClusterConfiguration"])
        settings["etcd"]["local"] = {"dataDir": "/var/lib/etcd", **local}
        patch = json.dumps({"data": {"ClusterConfiguration": yaml.dump(settings)}})
        self.kubectl(f"-n kube-system patch configmap kubeadm-config -p {shlex.quote(patch)}")

    def kubectl(self, arguments):
        """Asks this node's API server, which uses only this node's member. Repeats the command until it succeeds."""
        return self.repeat(f"kubectl --server=https://{self.address}:6443 --request-timeout=20s {arguments}")

    def get(self, what):
        return json.loads(self.kubectl(f"get {what} -o json 2>/dev/null"))

    def logs(self):
        return self.run("journalctl -n 15 -u kubelet; tail -n 30 /var/log/pods/*/etcd/*.log || true")
