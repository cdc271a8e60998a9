"""Lets a story install software as root on its machines, without changing the real machine.

Each machine sees the system's folders through overlays, which store all changes in its own folder.
``python3.14``, ``pip`` and ``systemctl`` are stand-ins: a story has no registry and no systemd.
"""

import shlex
import stat
import sys
import sysconfig
from pathlib import Path

from tests.cluster.manual import ROOT, Example, Terminal

#: The environment of root's shell.
ENVIRONMENT = {"PATH": "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"}
_CHANGED_FOLDERS = ("/etc", "/mnt", "/opt", "/usr/local", "/var/lib")
_PYTHON = shlex.quote(sys.executable)
# A service cannot use home folders and /tmp, where the tests' own files may be.
_MOUNTS = {"/opt/python-of-tests": sys.base_prefix, "/opt/source": str(ROOT)}
# `python3.14 -m venv FOLDER` creates an environment that already has the packages of the tests.
_VENV = f"""
set -e
venv="$3"
/opt/python-of-tests/bin/python{sysconfig.get_python_version()} -m venv --without-pip "$venv"
packages=$("$venv/bin/python" -c 'import site; print(site.getsitepackages()[0])')
echo /opt/source/services > "$packages/tests.pth"
echo 'import site; site.addsitedir("{sysconfig.get_path("purelib")}")' >> "$packages/tests.pth"
echo "#!$venv/bin/python" > "$venv/bin/millstream"
echo 'import millstream_server.cli.__main__' >> "$venv/bin/millstream"
chmod +x "$venv/bin/millstream"
ln -sf /bin/true "$venv/bin/pip"
"""
_STAND_INS = {
    "python3.14": _VENV,
    "systemctl": f'cd {shlex.quote(str(ROOT))}; exec {_PYTHON} -m {__package__}.systemctl "$@"',
}


def prepare(terminal: Terminal, hosts: dict[str, str]) -> None:
    """Turn a machine with its own mounts into an empty server. ``hosts`` are its DNS entries."""
    script = ["set -e"]
    for index, folder in enumerate(dict.fromkeys([*_private_parents(), *_CHANGED_FOLDERS])):
        layers = f"lowerdir={folder},upperdir=$PWD/upper-{index},workdir=$PWD/work-{index}"
        script.append(f"mkdir -m 755 upper-{index} work-{index}")
        script.append(f'mount -t overlay overlay -o "{layers}" {folder}')
    for path, source in _MOUNTS.items():
        script.append(f"mkdir -p {path}; mount --bind {shlex.quote(source)} {path}")
    script.append("mount -t tmpfs tmpfs /run")
    script.append("mount -t tmpfs -o mode=755 tmpfs /var/log")  # hides the real logs and journal
    entries = "".join(f"{address} {name}\n" for name, address in hosts.items())
    script.append(f"echo '{entries}127.0.0.1 localhost' > /etc/hosts")
    for name, text in _STAND_INS.items():
        program = shlex.quote(f"#!/bin/sh\n{text}")
        script.append(f"printf %s {program} | install -D /dev/stdin /usr/local/sbin/{name}")
    terminal.check(Example("", "", "sh", "\n".join(script)))


def _private_parents() -> list[str]:
    """Return the folders that would keep a service's user from running the tests' Python."""
    needed = (Path(sys.base_prefix), Path(sys.prefix), ROOT)
    parents = {parent for path in needed for parent in (path, *path.resolve().parents)}
    return sorted(str(path) for path in parents if not path.stat().st_mode & stat.S_IXOTH)
