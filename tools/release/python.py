"""Builds and checks the sdist and the wheel."""

import json
import os
import subprocess
import sys
import threading
from pathlib import Path
from urllib.request import ProxyHandler, build_opener

from tools.release.errors import ReleaseError
from tools.release.workspace import Workspace, clean_environment, run

PROGRAMS = ()
_TOOLS = ("build>=1.2", "twine>=6.1")
_CONSOLE = "services/millstream_server/runtime/web/console_files"
_PATIENCE_S = 300
_ROUND_TRIP = """
import sys
from millstream import Consumer, Producer, __version__
with Producer(bootstrap_servers=sys.argv[1], compression_type="zstd") as producer:
    producer.send_and_wait("release", __version__)
with Consumer("release", bootstrap_servers=sys.argv[1], auto_offset_reset="earliest") as consumer:
    print(consumer.getone().value.decode())
"""


def build(workspace: Workspace) -> None:
    """Build the sdist, and the wheel from the sdist. Then check their metadata."""
    output = workspace.output("python")
    python = _new_environment(workspace.new_folder()) / "python"
    run(python, "-m", "pip", "install", "--no-compile", *_TOOLS, folder=output)
    run(python, "-m", "build", "--outdir", output, folder=workspace.source)
    stem = f"millstream-{workspace.version.python}"
    files = (f"{stem}.tar.gz", f"{stem}-py3-none-any.whl")
    run(python, "-m", "twine", "check", "--strict", *files, folder=output)


def check(workspace: Workspace) -> None:
    """Install the package into fresh environments, and use a node from each of them."""
    for project in workspace.projects("Python"):
        programs = _new_environment(project.folder)
        project.add_dependency(PATH=f"{programs}{os.pathsep}{os.environ['PATH']}", PIP_COMPILE="0")
        _use_node(workspace, programs, project.folder)


def _new_environment(folder: Path) -> Path:
    """Create a virtual environment, and return the folder of its programs."""
    run(sys.executable, "-m", "venv", "venv", folder=folder)
    return folder / "venv/bin"


def _use_node(workspace: Workspace, programs: Path, folder: Path) -> None:
    command = [str(programs / "millstream"), "up", "--format", "jsonl"]
    command += ["-X", "listeners=127.0.0.1:0", "-X", "admin.listener=", "--kafka-port", "0"]
    environment = clean_environment()
    with subprocess.Popen(command, cwd=folder, env=environment, stdout=subprocess.PIPE) as up:
        assert up.stdout is not None
        limit = threading.Timer(_PATIENCE_S, up.kill)
        limit.start()
        try:
            if not (line := up.stdout.readline()):
                raise ReleaseError("millstream up of the installed package did not start")
            address = json.loads(line)["bootstrapServers"]
            read = run(programs / "python", "-c", _ROUND_TRIP, address, folder=folder).strip()
            if read != workspace.version.python:
                raise ReleaseError(f"the installed package has the version {read}")
            _check_console(workspace.source / _CONSOLE, address)
        finally:
            up.terminate()
            up.wait()
            limit.cancel()
    if up.returncode:
        raise ReleaseError(f"millstream up exited with code {up.returncode}")


def _check_console(files: Path, address: str) -> None:
    """Check that the node serves every file of the console."""
    opener = build_opener(ProxyHandler({}))
    for path in (files / "index.html", *(files / "console").iterdir()):
        url = f"http://{address}/{path.relative_to(files)}".removesuffix("index.html")
        try:
            with opener.open(url, timeout=_PATIENCE_S) as response:
                served = response.read()
        except OSError as error:
            raise ReleaseError(f"the installed package does not serve {url}: {error}") from None
        if served != path.read_bytes():
            raise ReleaseError(f"the installed package serves another file as {url}")
