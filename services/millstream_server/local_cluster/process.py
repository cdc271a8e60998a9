"""One supervised process. It has its own process group, and is killed when its parent exits."""

import os
import signal
import subprocess
import time
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import BinaryIO

from millstream_server.runtime.system.platform import exiting_with_parent, signal_group

_POLL_S = 0.02


def child_environment(environment: Mapping[str, str]) -> dict[str, str]:
    """The environment without variables that configure a node, which would override the node's own
    file."""
    return {
        name: value for name, value in environment.items() if not name.startswith("MILLSTREAM_")
    }


def spawn(
    command: list[str], environment: dict[str, str], log: BinaryIO, outlive_parent: bool
) -> subprocess.Popen[bytes]:
    """Start a program in a new session, with its output in ``log``. Raises OSError."""
    inherited: list[int] = []
    if not outlive_parent:
        command, inherited = exiting_with_parent(command)
    return subprocess.Popen(
        command,
        stdin=subprocess.DEVNULL,
        stdout=log,
        stderr=subprocess.STDOUT,
        env=environment,
        pass_fds=inherited,
        # Ctrl-C in the terminal must reach the supervisor only: it stops nodes in order.
        start_new_session=True,
    )


class NodeProcess:
    """A child process with its log file. Not safe for use by several threads at once."""

    def __init__(self, command: Sequence[str], log_path: Path, *, outlive_parent: bool) -> None:
        """``command`` starts with the absolute path of a program."""
        self._command = list(command)
        self._log_path = log_path
        self._outlive_parent = outlive_parent
        self._process: subprocess.Popen[bytes] | None = None

    @property
    def pid(self) -> int | None:
        """Id of the current or last process; None before the first start."""
        return None if self._process is None else self._process.pid

    @property
    def exit_code(self) -> int | None:
        """Exit code of the last process, negative for a signal; None while it runs."""
        return None if self._process is None else self._process.poll()

    @property
    def is_running(self) -> bool:
        """True from ``start`` until the process exits."""
        return self._process is not None and self._process.poll() is None

    def start(self) -> None:
        """Start the program and append its output to the log file. Raises OSError, and RuntimeError
        if it is already running."""
        if self.is_running:
            raise RuntimeError(f"{self._log_path.parent.name} is already running")
        with open(self._log_path, "ab") as log:
            environment = child_environment(os.environ)
            self._process = spawn(self._command, environment, log, self._outlive_parent)

    def terminate(self) -> None:
        """Ask the process to stop (SIGTERM)."""
        self._signal(signal.SIGTERM)

    def kill(self) -> None:
        """Kill the process and its process group (SIGKILL), and wait until it has exited."""
        self._signal(signal.SIGKILL)
        if self._process is not None:
            self._process.wait()

    def wait(self, timeout_s: float) -> bool:
        """Wait until the process exits. Returns False on a timeout."""
        if self._process is None:
            return True
        deadline = time.monotonic() + timeout_s
        while self._process.poll() is None:
            if time.monotonic() >= deadline:
                return False
            time.sleep(_POLL_S)
        return True

    def log_tail(self, lines: int) -> list[str]:
        """The last lines of the log."""
        try:
            text = self._log_path.read_text(errors="replace")
        except OSError:
            return []
        return text.splitlines()[-lines:]

    def _signal(self, number: signal.Signals) -> None:
        if self._process is not None and self._process.poll() is None:
            # The child has its own process group, so this affects no other process.
            signal_group(self._process.pid, number)
