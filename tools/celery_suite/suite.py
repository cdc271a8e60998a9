"""Fetches Celery's tests, and runs them against a node and a Redis of their own."""

import json
import os
import signal
import socket
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from contextlib import closing, contextmanager, suppress
from pathlib import Path

from millstream_server.local_cluster import ReservedPorts
from tests.kafka.single_node import single_node
from tests.waiting import wait_until
from tools import kafka_suites
from tools.benchmarks.peers.install import run
from tools.kafka_suites.python_clients import IncompleteRunError

_HOST = "127.0.0.1"
_PIP = (sys.executable, "-m", "pip", "--quiet", "--disable-pip-version-check")
_PLUGIN_FOLDERS = [
    Path(__file__).with_name("plugins"),
    Path(kafka_suites.__file__).with_name("plugins"),  # for ``outcomes``
]
# Celery's mark ``flaky`` has no effect without its plugin. The campaign counts its own reruns.
_PLUGINS = ("pytest_timeout", "celery.contrib.pytest", "celery_selection", "outcomes")
# Variables with these prefixes could point the tests at other servers.
_FOREIGN_VARIABLES = ("CELERY_", "DJANGO_", "MILLSTREAM_")


def fetch(version: str, programs: Path) -> Path:
    """Return a folder with the tests in ``source`` and Redis's client in ``packages``. Raises
    NotInstalledError."""
    fetched = programs / f"celery-{version}"
    if fetched.exists():
        return fetched
    programs.mkdir(parents=True, exist_ok=True)
    with tempfile.TemporaryDirectory(dir=programs) as folder:
        source = ["--no-deps", "--no-binary", "celery", f"celery=={version}"]
        run([*_PIP, "download", "--dest", folder, *source])
        new = Path(folder, "new")
        (new / "source").mkdir(parents=True)
        # Celery's own code stays in the archive, so the tests import the installed package.
        members = [f"{fetched.name}/t", f"{fetched.name}/pyproject.toml"]
        archive = f"{folder}/{fetched.name}.tar.gz"
        run(["tar", "-C", str(new / "source"), "-xf", archive, "--strip-components=1", *members])
        run([*_PIP, "install", "--target", str(new / "packages"), "redis"])
        new.rename(fetched)
    return fetched


def run_once(fetched: Path, folder: Path, rerun: list[str] | None) -> dict[str, str]:
    """Run the selected tests, or those in ``rerun``, and return each test's outcome. Raises
    IncompleteRunError."""
    report = folder / "outcomes.json"
    with single_node(folder / "node") as node, _redis(folder) as redis_port:
        inherited = {
            name: value
            for name, value in os.environ.items()
            if not name.startswith(_FOREIGN_VARIABLES)
        }
        environment = inherited | {
            # Some tests start the command ``celery``.
            "PATH": os.pathsep.join([str(Path(sys.executable).parent), os.environ["PATH"]]),
            "PYTHONPATH": os.pathsep.join(map(str, [*_PLUGIN_FOLDERS, fetched / "packages"])),
            "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1",
            "OUTCOMES": str(report),
            "RERUN": json.dumps(rerun),
            "SERVERS": f"{node.address},{_HOST}:{redis_port}",
            "TEST_BROKER": f"millstream://{node.address}",
            "TEST_BACKEND": f"redis://{_HOST}:{redis_port}",
            "REDIS_HOST": _HOST,
            "REDIS_PORT": str(redis_port),
        }
        exit_code = _run_pytest(fetched / "source", environment)
    if not report.exists():
        raise IncompleteRunError(f"pytest exited with code {exit_code}")
    outcomes: dict[str, str] = json.loads(report.read_text())
    return outcomes


def _run_pytest(source: Path, environment: dict[str, str]) -> int:
    options = ["-q", "-rfEsx", "--timeout=300", "--tb=short", "--disable-warnings"]
    options += [f"-p{name}" for name in _PLUGINS]
    command = [sys.executable, "-m", "pytest", *options, "t/integration"]
    with subprocess.Popen(command, cwd=source, env=environment, process_group=0) as process:
        try:
            return process.wait()
        finally:
            with suppress(ProcessLookupError):  # No worker's process is left.
                os.killpg(process.pid, signal.SIGKILL)


@contextmanager
def _redis(folder: Path) -> Iterator[int]:
    """Run Redis without persistence, and yield its port."""
    with closing(ReservedPorts()) as ports:
        port = ports.take()
        command = ["redis-server", "--bind", _HOST, "--port", str(port), "--save", ""]
        with subprocess.Popen([*command, "--loglevel", "warning"], cwd=folder) as process:
            try:
                wait_until(lambda: _is_listening(port), "Redis starts")
                yield port
            finally:
                process.kill()


def _is_listening(port: int) -> bool:
    with socket.socket() as probe:
        return probe.connect_ex((_HOST, port)) == 0
