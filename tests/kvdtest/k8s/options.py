"""The options of pytest for the tests on a real Kubernetes cluster."""


def pytest_addoption(parser):
    add = parser.getgroup("k8s", "tests on Kubernetes (tests/system/k8s/README.md)").addoption
    add("--image", help="REPOSITORY:TAG of kvd on every node; without it, no test touches a cluster")
    add("--hand-image", default="busybox", help="an image with a shell on every node (default: busybox)")
    add("--other-helm", help="a helm of another major version")
    add("--baseline-chart", help="the folder helm/kvd in a checkout of the previous release")
    add("--baseline-image", help="REPOSITORY:TAG of that release on every node")
    add("--registry", help="a registry to which docker can push, and from which the nodes can pull")
    add("--chaos", help="the folder of the program `node`, which causes faults of machines")
    add("--control-plane", help="the folder with etcd.pid and kube-apiserver.pid")
    add("--times", type=int, default=3, help="how often each size is installed (default: 3)")
    add("--pause", type=float, default=0, help="seconds between a client's requests, for small machines (default: 0)")
    add("--scale-within", type=int, default=60, help="seconds until the members follow a new count (default: 60)")
    add("--gaps-within", type=float, default=1.0, help="seconds without responses in a rolling restart (default: 1)")
    add("--uninstall-within", type=int, default=30, help="seconds for helm uninstall (default: 30)")
    add("--keep", action="store_true", help="keep the namespace of a failed test, and the files of a move")
