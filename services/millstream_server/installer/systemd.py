"""Installs and starts the systemd units that the package contains.

The folder ``units`` is a copy of deploy/systemd, which is not part of the package.
"""

import os
import re
import shlex
import shutil
import subprocess
import sys
from pathlib import Path

from millstream_server.cli.commands.security.files import write_file
from millstream_server.cli.invocation.failures import CommandError
from millstream_server.installer import sandbox

UNITS = Path(__file__).with_name("units")
_INSTALLED_UNITS = Path("/etc/systemd/system")
# How the units of the repository find the program.
_PROGRAM_ON_PATH = "/usr/bin/env millstream"
_SANDBOX_SETTING = re.compile(
    r"^\s*(Protect(Home|System)|PrivateTmp|(ReadWrite|Bind|BindReadOnly)Paths)\s*=", re.MULTILINE
)


def check_can_install() -> None:
    """Raise CommandError unless this process can install a service that runs this program."""
    if shutil.which("systemctl") is None:
        raise CommandError("this machine has no systemd: run `millstream serve` or `ship` yourself")
    if os.geteuid() != 0:
        raise CommandError("installing a service needs root: run the command with sudo")
    if (problem := program_advice()) and not has_custom_sandbox("millstream*.service"):
        raise CommandError(problem)


def program_advice() -> str:
    """Return what to do if a service cannot run this program, or else an empty string."""
    problem = sandbox.program_problem()
    return problem and (
        f"a service cannot run this installation of Millstream: {problem}. Install it in a folder "
        "such as /opt/millstream, with a Python outside the home folders, and run it from there"
    )


def has_custom_sandbox(name: str) -> bool:
    """Return True if a drop-in file changes the folders that a unit can use. The name may be a
    pattern."""
    drop_ins = _INSTALLED_UNITS.glob(f"{name}.d/*.conf")
    return any(_SANDBOX_SETTING.search(path.read_text(errors="replace")) for path in drop_ins)


def unit_text(name: str) -> str:
    """Return a unit that runs this installation of Millstream, which need not be on the PATH."""
    program = shlex.join([sys.executable, "-m", "millstream_server.cli"])
    return (UNITS / name).read_text().replace(_PROGRAM_ON_PATH, program)


def install_unit(name: str) -> None:
    """Write a unit, or replace it. Its drop-in files stay in effect."""
    write_file(_INSTALLED_UNITS / name, unit_text(name).encode())
    run_tool("systemctl", "daemon-reload")


def restart(name: str, advice: str = "") -> None:
    """Start a unit, or restart it. For a one-shot service, wait for its result. Raises
    CommandError."""
    try:
        run_tool("systemctl", "restart", name)
    except CommandError:
        raise CommandError(f"{name} failed: see `journalctl -u {name}`{advice}") from None


def enable(name: str) -> None:
    """Start a unit unless it is running, and at every boot. Raises CommandError."""
    run_tool("systemctl", "enable", "--now", name)


def is_active(name: str) -> bool:
    """Return False if a service has exited, even if systemd is going to restart it."""
    return subprocess.run(["systemctl", "is-active", "--quiet", name], check=False).returncode == 0


def run_tool(*command: str) -> None:
    """Run one of the system's programs. Raises CommandError with its message, and OSError."""
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    if done.returncode:
        raise CommandError(f"`{shlex.join(command)}` failed: {' '.join(done.stderr.split())}")
