"""Installs the senders. Each reads lines from stdin, and has its name in the label ``app``."""

import shutil
import subprocess
import sys
from pathlib import Path
from typing import NamedTuple

from tools.figures import progress

_NPM = ("winston@3.19.0", "winston-loki@6.1.7", "pino@10.4.0", "pino-loki@3.0.0")
_PYPI = ("python-logging-loki==0.3.1", "loki-logger-handler==1.1.2")
# The latest version depends on a module in Loki's repository.
_GO = "github.com/grafana/loki-client-go/loki@v0.0.0-20230116142646-e7494d0ef70c"


class Sender(NamedTuple):
    name: str
    command: list[str]
    retries: bool


def missing_programs() -> list[str]:
    return [name for name in ("node", "npm", "go") if not shutil.which(name)]


def install(folder: Path, address: str) -> list[Sender]:
    """Install the senders in a new folder, in which their commands must run."""
    shutil.copytree(Path(__file__).with_name("programs"), folder)
    for command in (
        ["npm", "install", "--prefix", ".", "--ignore-scripts", "--no-audit", *_NPM],
        [sys.executable, "-m", "pip", "install", "--quiet", "--target", ".", *_PYPI],
        ["go", "mod", "init", "sender"],
        ["go", "get", _GO],
        ["go", "build", "-o", "sender", "sender.go"],
    ):
        subprocess.run(command, cwd=folder, check=True, stdout=sys.stderr)
    node, python = ["node", "sender.js"], [sys.executable, "sender.py"]
    senders = [
        Sender(name, [*program, name, f"http://{address}/loki/api/v1/push"], retries)
        for name, program, retries in (
            ("winston-loki", node, True),
            ("winston-loki-json", node, True),
            ("pino-loki", node, False),
            ("python-logging-loki", python, False),
            ("python-logging-loki-v1", python, False),
            ("loki-logger-handler", python, False),
            ("loki-client-go", ["./sender"], True),
        )
    ]
    if not shutil.which("fluent-bit"):
        progress("skipping Fluent Bit's Loki output, because fluent-bit is not in PATH")
        return senders
    return [*senders, _fluent_bit(folder, address)]


def _fluent_bit(folder: Path, address: str) -> Sender:
    (folder / "parsers").write_text("[PARSER]\n  Name line\n  Format regex\n  Regex ^(?<log>.*)$\n")
    host, port = address.split(":")
    command = (
        f"fluent-bit -R parsers -i stdin -p parser=line -o loki -m * -p host={host} -p port={port} "
        "-p labels=app=fluent-bit,level=error -p retry_limit=no_limits"
    )
    return Sender("fluent-bit", command.split(), retries=True)
