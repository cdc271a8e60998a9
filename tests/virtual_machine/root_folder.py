"""Prepares Debian file systems on the host, at native speed and with the host's access to packages.
No service is started in them."""

import os
import re
import subprocess
from dataclasses import dataclass
from pathlib import Path

from tests.repository import ROOT

SYSTEM_PATH = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
# The variables with which apt and pip reach the host's packages.
_INHERITED = re.compile("PIP_INDEX_URL|https?_proxy|no_proxy", re.IGNORECASE)
# /proc is read-only, so that no package can change a setting of the host's kernel.
_ENTER = 'mount -t proc -o ro proc "$0/proc"; exec chroot "$0" "$@"'


def run(*command: str | Path, environment: dict[str, str] | None = None) -> str:
    """Run a command on the host, and return its output. Raises AssertionError if it fails."""
    done = subprocess.run(
        command, env=environment, stdin=subprocess.DEVNULL, capture_output=True, text=True
    )
    assert done.returncode == 0, f"{command}:\n{done.stdout[-4000:]}{done.stderr[-4000:]}"
    return done.stdout


def clone(commit: str, folder: Path) -> None:
    """Create a shallow clone of this repository at a commit."""
    full_name = run("git", "-C", ROOT, "rev-parse", commit).strip()
    run("git", "init", folder)
    run("git", "-C", folder, "fetch", "--depth=1", f"file://{ROOT}", full_name)
    run("git", "-C", folder, "checkout", full_name)


@dataclass(frozen=True)
class RootFolder:
    """A folder with the files of a Debian 12 system."""

    path: Path

    @classmethod
    def install(cls, path: Path) -> "RootFolder":
        """Install a minimal system that has Python."""
        run(ROOT / "tests/install_debian", path, "ca-certificates")
        return cls(path)

    def __truediv__(self, name: str) -> Path:
        """Return the host's path of one of the system's files."""
        return self.path / name.lstrip("/")

    def copy(self, path: Path) -> "RootFolder":
        run("cp", "--archive", "--reflink=auto", self.path, path)
        return RootFolder(path)

    def write(self, name: str, text: str) -> None:
        (self / name).parent.mkdir(parents=True, exist_ok=True)
        (self / name).write_text(text)

    def run(self, script: str, folder: str = "/") -> str:
        """Run a script as root, in namespaces that take its mounts and processes with them."""
        environment = {
            name: value for name, value in os.environ.items() if _INHERITED.fullmatch(name)
        }
        environment |= {
            "PATH": SYSTEM_PATH,
            "DEBIAN_FRONTEND": "noninteractive",
            # Debian's own pip ignores /etc/ssl.
            "PIP_CERT": "/etc/ssl/certs/ca-certificates.crt",
        }
        return run(
            *("unshare", "--mount", "--pid", "--uts", "--fork", "--kill-child"),
            *("sh", "-ec", _ENTER, self.path, "bash", "-ec", f"cd {folder}\n{script}"),
            environment=environment,
        )

    def install_packages(self, *names: str) -> None:
        self.run(f"apt-get install -y --no-install-recommends {' '.join(names)}; apt-get clean")
