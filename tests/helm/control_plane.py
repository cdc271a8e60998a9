"""Runs etcd, Kubernetes' API server and its workload controllers on loopback. Without a kubelet,
pods are created but never run."""

import json
import secrets
import shutil
import subprocess
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager
from pathlib import Path

from millstream_server.local_cluster import ReservedPorts
from millstream_server.local_cluster.process import NodeProcess
from tests.fakes.certificate_authority import Authority
from tests.waiting import wait_until

_PROGRAMS = ("etcd", "kube-apiserver", "kube-controller-manager", "kubectl", "helm")
_PACKAGES = "etcd kubernetes-server kubernetes-client kubernetes-helm"
_CONTROLLERS = "statefulset,job,disruption,garbagecollector"
_CONTROLLERS_FOR_KUBELET = (
    "nodelifecycle,serviceaccount,endpointslice,persistentvolume-binder,pvc-protection"
)
TIMEOUT_S = 180


def kubectl(kubeconfig: Path, *words: str, check: bool = True) -> str:
    """Run kubectl, and return its output."""
    command = ["kubectl", f"--kubeconfig={kubeconfig}", *words]
    return subprocess.run(command, stdout=subprocess.PIPE, text=True, check=check).stdout


@contextmanager
def control_plane(folder: Path, kubelet_login: tuple[Path, Path] | None = None) -> Iterator[Path]:
    """Start the programs with their data and logs in a folder, and yield the kubeconfig's path.

    ``kubelet_login`` is the certificate and key with which the API server calls a kubelet. With it,
    pods are also scheduled, and get volumes and endpoints.
    """
    if missing := [name for name in _PROGRAMS if not shutil.which(name)]:
        raise FileNotFoundError(f"not installed: {', '.join(missing)} (conda-forge: {_PACKAGES})")
    authority = Authority(folder / "certificates")
    certificate, key = authority.issue("api", "127.0.0.1")
    token = secrets.token_hex()
    (folder / "tokens.csv").write_text(f"{token},admin,1,system:masters\n")
    controllers, kubelet_options = _CONTROLLERS, []
    if kubelet_login:
        controllers += f",{_CONTROLLERS_FOR_KUBELET}"
        kubelet_options = [
            f"--kubelet-client-certificate={kubelet_login[0]}",
            f"--kubelet-client-key={kubelet_login[1]}",
            "--kubelet-preferred-address-types=Hostname",
        ]
    with ExitStack() as stack:

        def start(program: str, *options: str) -> None:
            command = ["/usr/bin/env", program, *options]
            process = NodeProcess(command, folder / f"{program}.log", outlive_parent=False)
            process.start()
            stack.callback(process.kill)

        ports = stack.enter_context(closing(ReservedPorts())).take_all([0, 0, 0])
        etcd, peer = (f"http://127.0.0.1:{port}" for port in ports[:2])
        api = f"https://127.0.0.1:{ports[2]}"
        kubeconfig = _write_kubeconfig(folder, api, authority.ca, token)
        start(
            "etcd",
            f"--data-dir={folder / 'etcd'}",
            "--unsafe-no-fsync",
            f"--listen-client-urls={etcd}",
            f"--advertise-client-urls={etcd}",
            f"--listen-peer-urls={peer}",
            f"--initial-advertise-peer-urls={peer}",
            f"--initial-cluster=default={peer}",
        )
        start(
            "kube-apiserver",
            f"--etcd-servers={etcd}",
            "--bind-address=127.0.0.1",
            "--advertise-address=127.0.0.1",
            "--endpoint-reconciler-type=none",
            f"--secure-port={ports[2]}",
            f"--tls-cert-file={certificate}",
            f"--tls-private-key-file={key}",
            f"--token-auth-file={folder / 'tokens.csv'}",
            "--authorization-mode=RBAC",
            f"--service-account-key-file={certificate}",
            f"--service-account-signing-key-file={key}",
            f"--service-account-issuer={api}",
            "--service-cluster-ip-range=10.96.0.0/16",
            *kubelet_options,
        )
        wait_until(
            lambda: kubectl(kubeconfig, "get", "--raw=/readyz", check=False) == "ok",
            f"the API server, whose log is in {folder}",
            pause_s=0.5,
            timeout_s=TIMEOUT_S,
        )
        as_client = (f"--kubeconfig={kubeconfig}", "--secure-port=0", "--leader-elect=false")
        start("kube-controller-manager", *as_client, f"--controllers={controllers}")
        if kubelet_login:
            start("kube-scheduler", *as_client)
        yield kubeconfig


def _write_kubeconfig(folder: Path, server: str, ca_file: Path, token: str) -> Path:
    cluster = {"server": server, "certificate-authority": str(ca_file)}
    content = {
        "current-context": "test",
        "contexts": [{"name": "test", "context": {"cluster": "test", "user": "test"}}],
        "clusters": [{"name": "test", "cluster": cluster}],
        "users": [{"name": "test", "user": {"token": token}}],
    }
    path = folder / "kubeconfig"
    path.touch(mode=0o600)
    path.write_text(json.dumps(content))
    return path
