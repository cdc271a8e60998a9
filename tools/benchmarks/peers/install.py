"""Installs programs and packages with their registries' own clients."""

import re
import shutil
import subprocess
import sys
from collections.abc import Mapping, Sequence
from pathlib import Path

_TIMEOUT_S = 900
_COLOR = re.compile(r"\x1b\[[0-9;]*m")


class NotInstalledError(Exception):
    """A system cannot be installed on this machine. The message gives the reason."""


def program(name: str) -> str:
    """Return the path of an installed program. Raises NotInstalledError."""
    path = shutil.which(name)
    if path is None:
        raise NotInstalledError(f"{name} is not installed")
    return path


def run(command: Sequence[str], environment: Mapping[str, str] | None = None) -> str:
    """Run an installer and return its output. Raises NotInstalledError with the reason."""
    done = subprocess.run(
        command,
        env=None if environment is None else dict(environment),
        stdin=subprocess.DEVNULL,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        errors="replace",
        timeout=_TIMEOUT_S,
        check=False,
    )
    if done.returncode:
        lines = _COLOR.sub("", done.stdout).splitlines()
        said = [line.strip() for line in lines if line.strip()]
        # Maven gives the reason first, and general advice after it.
        said = [line for line in said if line.startswith("[ERROR]")][:1] or said
        name = Path(command[0]).name
        raise NotInstalledError(f"{name} failed: {said[-1] if said else done.returncode}")
    return done.stdout


def conda_package(name: str, folder: Path) -> str:
    """Install a conda-forge package into a folder, and return its version. Raises
    NotInstalledError."""
    records = folder / "conda-meta"
    if not list(records.glob(f"{name}-*.json")):
        command = ["create", "--yes", "--quiet", "--prefix", str(folder)]
        run([program("micromamba"), *command, "--channel", "conda-forge", name])
    (record,) = records.glob(f"{name}-*.json")
    return record.name.removeprefix(f"{name}-").split("-")[0]


def python_packages(names: Sequence[str], folder: Path) -> list[str]:
    """Install packages into a folder for ``sys.path``, and return "name version" for each. Raises
    NotInstalledError."""
    if names and not folder.exists():
        run([sys.executable, "-m", "pip", "install", "--quiet", "--target", str(folder), *names])
    versions = []
    for name in names:
        (record,) = folder.glob(f"{name.replace('-', '_')}-*.dist-info")
        version = record.name.removesuffix(".dist-info").rpartition("-")[2]
        versions.append(f"{name} {version}")
    return versions
