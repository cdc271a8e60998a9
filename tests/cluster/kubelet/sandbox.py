"""Where pods run: each with an address of its own and the files that its containers mount.

``Namespaces`` gives every pod a network namespace on a bridge, and every container a mount and a
process namespace, so that it sees what it would see in a cluster. All of them, the bridge too, hang
on processes of the test and end with them. Where that is not allowed ``Loopback`` gives pods
addresses of the loopback network, and writes these in the place of names and mounted folders.
"""

import os
import re
import shlex
import subprocess
import sys
import time
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from ipaddress import ip_network
from pathlib import Path
from typing import NamedTuple, Protocol

from millstream_server.local_cluster.process import NodeProcess
from tests.cluster.kubelet import cgroup
from tests.cluster.kubelet.dns import DOMAIN, resolver_file
from tests.cluster.kubelet.manifests import Container, Pod, Service
from tests.repository import ROOT

_PATIENCE_S = 30.0
_BRIDGE = "pods"
_TEMPORARY = "/tmp"


class Ranges(NamedTuple):
    """The networks of one address family."""

    pods: str
    services: str
    # The network of load balancers, and of programs outside Kubernetes.
    outside: str


_IPV4 = Ranges("10.244.0.0/16", "10.96.0.0/16", "192.0.2.0/24")
_IPV6 = Ranges("fd00:244::/64", "fd00:96::/112", "2001:db8::/64")
#: The address families of a cluster. Probes and Services use the first.
FAMILIES = {"ipv4": (_IPV4,), "ipv6": (_IPV6,), "ipv6-first": (_IPV6, _IPV4)}


@dataclass
class Sandbox:
    """Of one pod: what all its containers share."""

    pod: Pod
    address: str
    folder: Path
    # Holds the pod's network while containers come and go.
    pause: NodeProcess | None = None

    def cgroup_folder(self, container: Container) -> Path:
        """The files that a container sees as its cgroup, if this folder exists."""
        return self.folder / f"{container.name}.cgroup"

    def close(self) -> None:
        """End the network of the pod."""
        if self.pause is not None:
            self.pause.kill()


class Network(Protocol):
    """Gives addresses to pods and Services, and starts containers."""

    # Where the name server and the kubelet are; empty: there is no name server.
    node_address: str
    # The address at which programs outside Kubernetes reach the node ports.
    host_address: str
    # What clients connect to in the place of names.
    called_by_address: Sequence[str]

    def service_address(self, name: str) -> str: ...

    def load_balancer_address(self, dns_name: str) -> str: ...

    def open(self, pod: Pod) -> Sandbox: ...

    def start(
        self,
        sandbox: Sandbox,
        container: Container,
        command: Sequence[str],
        mounts: Mapping[str, Path],
    ) -> NodeProcess: ...


class Namespaces:
    """For a process that has a network and a mount namespace to itself (``unshare``)."""

    called_by_address = ()

    def __init__(
        self, folder: Path, namespace: str, mount_paths: Sequence[str], families: str = "ipv4"
    ) -> None:
        self._folder = folder
        self._namespace = namespace
        self._families = FAMILIES[families]
        self._ranges = self._families[0]
        self.node_address = _address(self._ranges.pods, 1)
        self.host_address = _address(self._ranges.outside, 1)
        self._pods = 1
        self._services: dict[str, str] = {}
        self._load_balancers: dict[str, str] = {}
        _run("ip", "link", "set", "lo", "up")
        # By default, a bridge takes the lowest MAC address of its ports, which changes as pods come
        # and go. Programs would then send to the old address until their ARP entries expire.
        _run("ip", "link", "add", _BRIDGE, "address", "02:00:00:00:00:01", "type", "bridge")
        for network in (self._ranges.outside, *(ranges.pods for ranges in self._families)):
            _run(*_adding(_address(network, 1), _BRIDGE, network))
        _run("ip", "link", "set", _BRIDGE, "up")
        self._make_system_files(mount_paths)

    def service_address(self, name: str) -> str:
        """Pods reach it by way of the node."""
        if name not in self._services:
            self._services[name] = _address(self._ranges.services, len(self._services) + 10)
            _run(*_adding(self._services[name], _BRIDGE))
        return self._services[name]

    def load_balancer_address(self, dns_name: str) -> str:
        """Create a load balancer, whose name only programs outside Kubernetes can resolve."""
        address = _address(self._ranges.outside, len(self._load_balancers) + 10)
        self._load_balancers[dns_name] = address
        _run(*_adding(address, _BRIDGE))
        return address

    def open(self, pod: Pod) -> Sandbox:
        """A pod gets a new address each time, as in a cluster. A program outside Kubernetes has no
        route to pods, to cluster addresses or to the name server."""
        self._pods += 1
        networks = [self._ranges.outside] if pod.outside else [one.pods for one in self._families]
        addresses = {_address(network, self._pods + 100): network for network in networks}
        address = next(iter(addresses))
        own_names = f"{pod.name}.{pod.subdomain}.{self._namespace}.svc.{DOMAIN} {pod.name}"
        hosts = self._load_balancers if pod.outside else {own_names: address}
        folder = self._folder / f"{pod.name}-{self._pods}"
        folder.mkdir()
        lines = [f"{at} {names}\n" for names, at in {"localhost": "127.0.0.1", **hosts}.items()]
        (folder / "hosts").write_text("".join(lines))
        pause = NodeProcess(
            ["/usr/bin/env", "unshare", "--net", "sleep", "infinity"],
            folder / "pause.log",
            outlive_parent=False,
        )
        pause.start()
        _wait_for_namespace(pause)
        link, process = f"pod{self._pods}", str(pause.pid)
        peer = ("peer", "name", "eth0", "netns", process)
        _run("ip", "link", "add", link, "type", "veth", *peer)
        _run("ip", "link", "set", link, "master", _BRIDGE, "up")
        within = ("nsenter", "--target", process, "--net")
        if self._families == (_IPV4,):  # This setting belongs to the pod's network namespace.
            setting = "/proc/sys/net/ipv6/conf/all/disable_ipv6"
            _run(*within, "/bin/sh", "-c", f"[ ! -w {setting} ] || echo 1 > {setting}")
        _run(*within, "ip", "link", "set", "lo", "up")
        for each, network in addresses.items():
            _run(*within, *_adding(each, "eth0", network))
        _run(*within, "ip", "link", "set", "eth0", "up")
        if not pod.outside:
            _run(*within, "ip", "route", "add", "default", "via", self.node_address)
        return Sandbox(pod, address, folder, pause)

    def start(
        self,
        sandbox: Sandbox,
        container: Container,
        command: Sequence[str],
        mounts: Mapping[str, Path],
    ) -> NodeProcess:
        """Start the command as the first process of a container with these folders."""
        assert sandbox.pause is not None
        steps = [f"mount --bind {shlex.quote(str(sandbox.folder / 'hosts'))} /etc/hosts"]
        if sandbox.cgroup_folder(container).exists() and (covered := cgroup.mount_point()):
            steps.append(_shell("mount", "--bind", sandbox.cgroup_folder(container), covered))
        # The volumes themselves may be in /tmp, so it is covered last.
        for mount in sorted(container.mounts, key=lambda each: each.path == _TEMPORARY):
            steps += self._mounting(mounts[mount.volume], mount.path)
            if mount.read_only:
                steps.append(_shell("mount", "-o", "remount,bind,ro", mount.path))
        if container.read_only_root:
            # On this machine, the temporary folders may be file systems of their own.
            for path in sorted({_TEMPORARY, "/var/tmp"} - {each.path for each in container.mounts}):
                steps.append(f"mount --rbind {path} {path} && mount -o remount,bind,ro {path}")
            steps += ["mount -o remount,bind,ro /", "cd /"]
        script = " && ".join([*steps, 'exec "$@"'])
        return _started(
            sandbox,
            container,
            container.environment,
            [
                *("nsenter", "--target", str(sandbox.pause.pid), "--net", "--"),
                *("unshare", "--mount", "--pid", "--fork", "--kill-child", "--mount-proc", "--"),
                *("/bin/sh", "-c", script, "container", *command),
            ],
        )

    def _mounting(self, volume: Path, path: str) -> list[str]:
        """The commands that mount a volume. The files that stand for the image stay visible."""
        steps = []
        for kept in (ROOT, Path(sys.prefix), Path(sys.base_prefix), self._folder):
            if kept.is_relative_to(path):
                inside = volume / kept.relative_to(path)
                steps += [_shell("mkdir", "-p", inside), _shell("mount", "--rbind", kept, inside)]
        return [*steps, _shell("mount", "--rbind", volume, path)]

    def _make_system_files(self, mount_paths: Sequence[str]) -> None:
        """Mount points and files of the image that this machine does not have: in folders of
        this mount namespace that cover the machine's and link to all that is in them."""
        self._cover(Path("/etc"))
        for name, text in {
            "hosts": "127.0.0.1 localhost\n",
            "nsswitch.conf": "passwd: files\ngroup: files\nhosts: files dns\n",
            "resolv.conf": resolver_file(self.node_address, self._namespace),
        }.items():
            path = Path("/etc") / name
            path.unlink(missing_ok=True)
            path.write_text(text)
        for path in map(Path, mount_paths):
            if not path.exists():
                existing = next(parent for parent in path.parents if parent.exists())
                if not os.path.ismount(existing):
                    self._cover(existing)
                path.mkdir(parents=True)

    def _cover(self, folder: Path) -> None:
        # A folder inside another covered folder would be created on the machine itself.
        covered = self._folder / "covered" / str(folder).replace("/", "-")
        covered.mkdir(parents=True)
        _run("mount", "--bind", str(folder), str(covered))
        _run("mount", "-t", "tmpfs", "pods", str(folder))
        for name in os.listdir(covered):
            (folder / name).symlink_to(covered / name)


class Loopback:
    """Pods are told apart by their addresses alone, so each keeps its own."""

    node_address = ""
    host_address = "127.77.2.1"

    def __init__(
        self, folder: Path, namespace: str, pods: Sequence[Pod], services: Sequence[Service]
    ) -> None:
        self._folder = folder
        self._opened = 0
        self._addresses = {pod.name: f"127.77.1.{at}" for at, pod in enumerate(pods, 1)}
        self._names = {
            f"{pod.name}.{pod.subdomain}{suffix}": self._addresses[pod.name]
            for pod in pods
            for suffix in (f".{namespace}.svc", "")
        }
        routed = [service for service in services if not service.headless]
        self._services = {one.name: f"127.77.0.{at}" for at, one in enumerate(routed, 1)}
        self._names |= {
            f"{name}.{namespace}.svc": address for name, address in self._services.items()
        }
        external = [service.external_name for service in services if service.external_name]
        self._names |= {name: f"127.77.3.{at}" for at, name in enumerate(external, 1)}
        self.called_by_address = sorted(set(self._names.values()))

    def service_address(self, name: str) -> str:
        """One of its own."""
        return self._services[name]

    def load_balancer_address(self, dns_name: str) -> str:
        """The address that replaces the name."""
        return self._names[dns_name]

    def open(self, pod: Pod) -> Sandbox:
        """The pod's folder."""
        self._opened += 1
        folder = self._folder / f"{pod.name}-{self._opened}"
        folder.mkdir()
        return Sandbox(pod, self._addresses.get(pod.name, "127.0.0.1"), folder)

    def start(
        self,
        sandbox: Sandbox,
        container: Container,
        command: Sequence[str],
        mounts: Mapping[str, Path],
    ) -> NodeProcess:
        """Start the command with what stands for names and folders."""
        folders = {mount.path: str(mounts[mount.volume]) for mount in container.mounts}
        # Other paths, such as those of the code, may begin with /tmp.
        temporary = {"TMPDIR": folders.pop(_TEMPORARY)} if _TEMPORARY in folders else {}
        written = {**folders, **self._names, "0.0.0.0": sandbox.address, "[::]": sandbox.address}
        # The longest first, for one may be the begin of another.
        pattern = "|".join(map(re.escape, sorted(written, key=len, reverse=True)))

        def translated(text: str) -> str:
            return re.sub(pattern, lambda match: written[match[0]], text)

        environment = {name: translated(text) for name, text in container.environment.items()}
        words = [translated(word) for word in command]
        return _started(sandbox, container, environment | temporary, words)


def _address(network: str, number: int) -> str:
    return str(ip_network(network)[number])


def _adding(address: str, device: str, network: str = "") -> list[str]:
    """The command that gives a device an address, which is usable at once."""
    prefix = ip_network(network or address).prefixlen
    options = ["nodad"] if ":" in address else []
    return ["ip", "address", "add", f"{address}/{prefix}", "dev", device, *options]


def _shell(*words: str | Path) -> str:
    return shlex.join(map(str, words))


def _started(
    sandbox: Sandbox, container: Container, environment: Mapping[str, str], command: Sequence[str]
) -> NodeProcess:
    variables = [f"{name}={value}" for name, value in environment.items()]
    process = NodeProcess(
        ["/usr/bin/env", "-i", *variables, *command],
        sandbox.folder / f"{container.name}.log",
        outlive_parent=False,
    )
    process.start()
    return process


def _wait_for_namespace(process: NodeProcess) -> None:
    """Wait until the process has a network of its own: only then is it the pod's."""
    deadline_s = time.monotonic() + _PATIENCE_S
    own = os.readlink("/proc/self/ns/net")
    while os.readlink(f"/proc/{process.pid}/ns/net") == own:
        if not process.is_running or time.monotonic() > deadline_s:
            raise TimeoutError(f"no network namespace: {process.log_tail(5)}")
        time.sleep(0.005)


def _run(*command: str) -> None:
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    if done.returncode:
        raise RuntimeError(f"{' '.join(command)}: {done.stderr.strip()}")
