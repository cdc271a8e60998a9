"""Runs a Kubernetes cluster with one node.

The control plane runs on the host, because emulation is slow. The kubelet, containerd, kube-proxy
and CoreDNS run only in the guest. Nothing enforces NetworkPolicies.
"""

import json
import shutil
from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path
from urllib.parse import urlsplit

from millstream_server.local_cluster import ReservedPorts
from tests.fakes.certificate_authority import Authority
from tests.helm.control_plane import control_plane, kubectl
from tests.virtual_machine.container_images import PAUSE_IMAGE, ImageArchive
from tests.virtual_machine.guest import ADDRESS, OLDEST_CPU, TIMEOUT_S, Hardware, booted
from tests.virtual_machine.root_folder import RootFolder
from tests.waiting import wait_until

# The API server connects to the node's name, at the kubelet's port, which is a tunnel.
_NODE = "127.0.0.1"
_PACKAGES = ("containerd", "containernetworking-plugins", "iptables")
_PROGRAMS = ("kubelet", "kube-proxy", "coredns")
_FOLDER = "/etc/kubernetes"
_KUBECONFIG = f"{_FOLDER}/kubeconfig"
_POD_NETWORK = "10.244.0.0/24"
_VOLUMES = [f"/mnt/volume-{number}" for number in range(20)]
_CONTAINERD = f"""
version = 2
[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "{PAUSE_IMAGE}"
cni.bin_dir = "/usr/lib/cni"
containerd.runtimes.runc.runtime_type = "io.containerd.runc.v2"
containerd.runtimes.runc.options.SystemdCgroup = true
"""
# The limit of the cache is that of kubeadm's configuration.
_COREDNS = f"""
.:53 {{
  bind {ADDRESS}
  kubernetes cluster.local {{
    kubeconfig {_KUBECONFIG} test
    ttl 30
  }}
  cache 30
}}
"""
_BRIDGE = {
    "type": "bridge",
    "isDefaultGateway": True,
    "hairpinMode": True,
    "ipam": {"type": "host-local", "subnet": _POD_NETWORK},
}
_START = f"""
modprobe --all br_netfilter nf_conntrack
mkdir {" ".join(_VOLUMES)}
ctr --namespace k8s.io images import {_FOLDER}/images.tar
systemd-run --unit kubelet kubelet --config {_FOLDER}/kubelet.json --kubeconfig {_KUBECONFIG} \
  --hostname-override {_NODE} --node-ip {ADDRESS}
systemd-run --unit kube-proxy kube-proxy --kubeconfig {_KUBECONFIG} --hostname-override {_NODE} \
  --cluster-cidr {_POD_NETWORK}
systemd-run --unit coredns coredns -conf {_FOLDER}/Corefile
"""


@contextmanager
def running_cluster(root: RootFolder, images: ImageArchive, folder: Path) -> Iterator[Path]:
    """Turn a bootable system into a node that has these images, and yield the kubeconfig's path."""
    if missing := [name for name in _PROGRAMS if not shutil.which(name)]:
        hint = "conda-forge: kubernetes-node coredns"
        raise FileNotFoundError(f"not installed: {', '.join(missing)} ({hint})")
    authority = Authority(folder / "kubelet")
    with (
        closing(ReservedPorts()) as ports,
        control_plane(
            folder, kubelet_login=authority.issue("api", subject={"common_name": "api"})
        ) as kubeconfig,
    ):
        [port] = ports.take_all([0])
        settings = kubectl(kubeconfig, "config", "view", "--raw", "--flatten", "--output=json")
        root.write(_KUBECONFIG, settings)
        _install(root, port, authority.ca)
        images.save(root / f"{_FOLDER}/images.tar")
        api = urlsplit(json.loads(settings)["clusters"][0]["cluster"]["server"]).netloc
        tunnels = ["-R", f"{api}:{api}", "-L", f"{_NODE}:{port}:{_NODE}:{port}"]
        with booted(root, folder, Hardware(OLDEST_CPU, memory_gb=8), tunnels) as guest:
            guest.run(_START)
            wait_until(
                lambda: "Ready" in kubectl(kubeconfig, "get", "nodes").split(),
                lambda: guest.run("journalctl --lines=50"),
                pause_s=2,
                timeout_s=TIMEOUT_S,
            )
            _create_volumes(kubeconfig, folder / "volumes.json")
            yield kubeconfig


def _install(root: RootFolder, port: int, ca_file: Path) -> None:
    root.install_packages(*_PACKAGES)
    for name in _PROGRAMS:
        shutil.copy(str(shutil.which(name)), root / "/usr/local/bin")
    shutil.copy(ca_file, root / f"{_FOLDER}/ca.pem")
    kubelet = {
        "apiVersion": "kubelet.config.k8s.io/v1beta1",
        "kind": "KubeletConfiguration",
        "address": _NODE,
        "port": port,
        "authentication": {"x509": {"clientCAFile": f"{_FOLDER}/ca.pem"}},
        "authorization": {"mode": "AlwaysAllow"},
        "cgroupDriver": "systemd",
        "clusterDNS": [ADDRESS],
        "clusterDomain": "cluster.local",
        "runtimeRequestTimeout": f"{TIMEOUT_S}s",
    }
    network = {"cniVersion": "1.0.0", "name": "pods", "plugins": [_BRIDGE]}
    root.write(f"{_FOLDER}/kubelet.json", json.dumps(kubelet))
    root.write(f"{_FOLDER}/Corefile", _COREDNS)
    root.write("/etc/cni/net.d/pods.conflist", json.dumps(network))
    root.write("/etc/containerd/config.toml", _CONTAINERD)
    root.write("/etc/hosts", "127.0.0.1 localhost guest\n")


def _create_volumes(kubeconfig: Path, file: Path) -> None:
    """The kubelet applies fsGroup to local volumes, but not to those of the type hostPath."""
    anywhere = {"matchExpressions": [{"key": "kubernetes.io/hostname", "operator": "Exists"}]}
    volumes = [
        {
            "apiVersion": "v1",
            "kind": "PersistentVolume",
            "metadata": {"name": Path(path).name},
            "spec": {
                "local": {"path": path},
                "capacity": {"storage": "64Gi"},
                "accessModes": ["ReadWriteOnce"],
                "nodeAffinity": {"required": {"nodeSelectorTerms": [anywhere]}},
            },
        }
        for path in _VOLUMES
    ]
    file.write_text(json.dumps({"apiVersion": "v1", "kind": "List", "items": volumes}))
    kubectl(kubeconfig, "create", f"--filename={file}")
