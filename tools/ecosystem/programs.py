"""Installs the frameworks, and runs their processes."""

import sys
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from pathlib import Path

from millstream_server.local_cluster import NodeProcess
from tests.programs import QUICK_JVM, quick_jvm_environment
from tests.waiting import wait_until
from tools.benchmarks.peers.install import program, run

JOBS = Path(__file__).with_name("jobs")
TIMEOUT_S = 300
_POLL_S = 0.5
_LOG_LINES_SHOWN = 30


class CheckError(Exception):
    """A framework did not behave as the page says."""


def expect(subject: str, actual: object, expected: object) -> None:
    """Raise CheckError unless the values are equal."""
    if actual != expected:
        raise CheckError(f"{subject}: expected {expected}, but got {actual}")


def install_python_package(requirement: str, folder: Path) -> None:
    """Install a package into a folder for PYTHONPATH. Raises NotInstalledError."""
    if not folder.exists():
        pip = [sys.executable, "-m", "pip", "install", "--quiet", "--no-compile"]
        run([*pip, "--target", str(folder), requirement])


def install_java_job(pom: str, main: str, versions: Mapping[str, str], folder: Path) -> None:
    """Download a job's libraries into a folder, and compile it there. Raises NotInstalledError."""
    maven = [program("mvn"), "--quiet", "--batch-mode", "--file", str(JOBS / pom)]
    goal = ["dependency:copy-dependencies", "-DincludeScope=runtime", f"-DoutputDirectory={folder}"]
    properties = [f"-D{name}={version}" for name, version in versions.items()]
    run([*maven, *properties, *goal], quick_jvm_environment())
    options = ["-proc:none", "-cp", f"{folder}/*", "-d", str(folder)]
    run([program("javac"), *options, str(JOBS / f"{main}.java")], quick_jvm_environment())


def java_job(main: str, installed: Path, temporary: Path) -> list[str]:
    """Return the command of a job that ``install_java_job`` has compiled."""
    return [
        program("java"),
        *QUICK_JVM,
        "-Xmx512m",
        f"-Djava.io.tmpdir={temporary}",
        "-Dorg.slf4j.simpleLogger.defaultLogLevel=warn",
        *("-cp", f"{installed}:{installed}/*"),
        main,
    ]


class Process:
    """A framework's process, with its output in a file."""

    def __init__(self, process: NodeProcess, log: Path) -> None:
        self._process = process
        self._log = log

    def output(self) -> str:
        return self._log.read_text(errors="replace")

    def wait_until(self, subject: str, condition: Callable[[], bool]) -> None:
        """Wait for a condition. Raises CheckError on a timeout, or if the process exits first."""

        def check() -> bool:
            had_exited = not self._process.is_running
            if not (holds := condition()) and had_exited:
                raise self._failure(f"the process exited before {subject}")
            return holds

        try:
            wait_until(check, pause_s=_POLL_S, timeout_s=TIMEOUT_S)
        except TimeoutError as error:
            raise self._failure(f"{TIMEOUT_S} s passed before {subject}") from error

    def stop(self) -> None:
        """Send SIGTERM, and wait until the process has exited. Raises CheckError."""
        self._process.terminate()
        if not self._process.wait(TIMEOUT_S):
            raise self._failure("the process did not exit after SIGTERM")

    def kill(self) -> None:
        self._process.kill()

    def wait_for_success(self) -> None:
        """Wait until the process has exited. Raises CheckError unless its exit code is 0."""
        self.wait_until("it had succeeded", lambda: self._process.exit_code == 0)

    def _failure(self, reason: str) -> CheckError:
        return CheckError("\n  ".join([reason, *self._process.log_tail(_LOG_LINES_SHOWN)]))


@contextmanager
def running(command: Sequence[str], log: Path) -> Iterator[Process]:
    """Run a command, which may begin with variables as in a shell. It is killed at the end."""
    process = NodeProcess(["/usr/bin/env", *command], log, outlive_parent=False)
    process.start()
    try:
        yield Process(process, log)
    finally:
        process.kill()
