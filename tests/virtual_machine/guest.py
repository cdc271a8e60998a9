"""Runs a Debian 12 machine in qemu, under software emulation.

The guest reaches no network. The host reaches its SSH server through one port on loopback, and all
other connections between the two are tunnels of that session.
"""

import shlex
import shutil
import subprocess
from collections.abc import Iterator, Sequence
from contextlib import closing, contextmanager
from pathlib import Path
from typing import NamedTuple

from millstream_server.local_cluster import ReservedPorts
from millstream_server.local_cluster.process import NodeProcess
from tests.virtual_machine.root_folder import RootFolder, run
from tests.waiting import wait_until

#: The guest's address, which is the first that qemu gives out.
ADDRESS = "10.0.2.15"
#: This only stops a test that hangs. Emulation is ten to thirty times slower than the host.
TIMEOUT_S = 900
#: The oldest CPU that NumPy runs on. A library that assumes later instructions crashes here.
OLDEST_CPU = "Westmere"
_PACKAGES = ("linux-image-cloud-amd64", "systemd-sysv", "udev", "dbus", "openssh-server")
_SETTINGS = {
    "/etc/hostname": "guest\n",
    "/etc/fstab": "/dev/vda / ext4 defaults 0 1\n/dev/vdb /mnt ext4 defaults 0 2\n",
    "/etc/systemd/network/wired.network": (
        f"[Match]\nName=en*\n[Network]\nAddress={ADDRESS}/24\nGateway=10.0.2.2\n"
        "LinkLocalAddressing=no\nIPv6AcceptRA=no\n"
    ),
    "/etc/ssh/sshd_config.d/test.conf": "AuthorizedKeysFile /etc/ssh/authorized_keys\n",
}
_KERNEL_OPTIONS = "root=/dev/vda console=ttyS0 mitigations=off"


class Hardware(NamedTuple):
    cpu: str
    memory_gb: int


def make_bootable(root: RootFolder) -> None:
    """Add a kernel, systemd and an SSH server to a system."""
    root.install_packages(*_PACKAGES)
    for name, text in _SETTINGS.items():
        root.write(name, text)
    root.run("systemctl enable systemd-networkd; systemctl mask apt-daily{,-upgrade}.timer")


class Guest:
    """A machine with a disk for the system, and an empty one at /mnt."""

    def __init__(self, folder: Path, port: int, hardware: Hardware, tunnels: Sequence[str]) -> None:
        self._folder = folder
        self._ssh = [
            *("ssh", "-F", "none", "-i", str(folder / "key"), "-p", str(port)),
            *("-oIdentitiesOnly=yes", "-oIdentityAgent=none", "-oBatchMode=yes"),
            *("-oStrictHostKeyChecking=no", "-oUserKnownHostsFile=/dev/null", "-oLogLevel=ERROR"),
            *(f"-oControlPath={folder / 'ssh'}", "-oConnectTimeout=60", "root@127.0.0.1"),
        ]
        session = [*self._ssh, "-MN", "-oExitOnForwardFailure=yes", *tunnels]
        self._session = _process(session, folder / "ssh.log")
        self._qemu = _process(_qemu_command(folder, port, hardware), folder / "console.log")

    def start(self) -> None:
        """Switch the machine on, and wait until it has booted."""
        self._qemu.start()
        self._connect()

    def reboot(self) -> None:
        """Shut the machine down in order, and wait until it has booted again."""
        before = self.boot_id()
        self.run("systemd-run --on-active=1 systemctl reboot")
        assert self._session.wait(TIMEOUT_S)
        self._connect()
        assert self.boot_id() != before

    def boot_id(self) -> str:
        return self.run("cat /proc/sys/kernel/random/boot_id").strip()

    def cut_power(self) -> None:
        """Kill qemu, which discards the guest's page cache and the caches of its disks."""
        self._qemu.kill()
        self._session.kill()

    def run(self, script: str, feed: str = "") -> str:
        """Run a script as root, and return its stdout. Raises AssertionError if it fails."""
        done = subprocess.run(
            self.command(script), input=feed, capture_output=True, text=True, timeout=TIMEOUT_S
        )
        assert done.returncode == 0, f"{script}\n{done.stdout[-4000:]}{done.stderr[-4000:]}"
        return done.stdout

    def command(self, script: str) -> list[str]:
        """Return the host's command that runs a script in the guest."""
        return [*self._ssh, shlex.join(["bash", "-e", "-o", "pipefail", "-c", script])]

    def _connect(self) -> None:
        socket = self._folder / "ssh"

        def is_connected() -> bool:
            assert self._qemu.is_running, "\n".join(self._qemu.log_tail(20))
            if not self._session.is_running:
                socket.unlink(missing_ok=True)
                self._session.start()
            return socket.exists()

        wait_until(is_connected, lambda: "\n".join(self._qemu.log_tail(20)), 2, TIMEOUT_S)


@contextmanager
def booted(
    root: RootFolder, folder: Path, hardware: Hardware, tunnels: Sequence[str] = ()
) -> Iterator[Guest]:
    """Move a bootable system onto a disk in the folder, and boot it. ``tunnels`` are options of
    ssh. The machine is killed after the block, or when this process exits."""
    run("ssh-keygen", "-t", "ed25519", "-N", "", "-f", folder / "key")
    shutil.copy(folder / "key.pub", root / "/etc/ssh/authorized_keys")
    for name in ("vmlinuz", "initrd.img"):
        shutil.copy(root / name, folder)
    # The guest needs neither the host's name servers nor the guard against starting services.
    root.write("/etc/resolv.conf", "")
    (root / "/usr/sbin/policy-rc.d").unlink()
    _create_disk(folder / "system", "-d", root.path)
    _create_disk(folder / "spare")
    shutil.rmtree(root.path)
    with closing(ReservedPorts()) as ports:
        guest = Guest(folder, ports.take_all([0])[0], hardware, tunnels)
        try:
            guest.start()
            yield guest
        finally:
            guest.cut_power()
            for name in ("system", "system.raw", "spare", "spare.raw"):
                (folder / name).unlink()


def _create_disk(path: Path, *options: str | Path) -> None:
    """qemu keeps the block map of a qcow2 file in memory until the guest flushes the disk. Killing
    it therefore also loses the unflushed writes to new blocks, as a disk's volatile cache would."""
    raw = path.with_suffix(".raw")
    run("mkfs.ext4", "-E", "lazy_itable_init=0", *options, raw, "16G")
    run("qemu-img", "create", "-f", "qcow2", "-F", "raw", "-b", raw, path)


def _qemu_command(folder: Path, port: int, hardware: Hardware) -> list[str]:
    disk = "if=virtio,format=qcow2,cache=writeback"
    forward = f"hostfwd=tcp:127.0.0.1:{port}-{ADDRESS}:22"
    return [
        *("qemu-system-x86_64", "-nodefaults", "-display", "none", "-serial", "stdio"),
        *("-accel", "tcg", "-cpu", hardware.cpu, "-smp", "2", "-m", f"{hardware.memory_gb}G"),
        *("-kernel", str(folder / "vmlinuz"), "-initrd", str(folder / "initrd.img")),
        *("-append", _KERNEL_OPTIONS, "-device", "virtio-rng-pci"),
        *("-drive", f"file={folder / 'system'},{disk}"),
        *("-drive", f"file={folder / 'spare'},{disk}"),
        *("-nic", f"user,model=virtio-net-pci,restrict=on,ipv6=off,{forward}"),
    ]


def _process(command: list[str], log: Path) -> NodeProcess:
    return NodeProcess(["/usr/bin/env", *command], log, outlive_parent=False)
