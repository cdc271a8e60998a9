"""Reads the settings of an image's processes from the Dockerfile."""

import json
import os
import re
import shlex
import sys
from collections.abc import Mapping
from dataclasses import dataclass, field, replace

from tests.repository import ROOT

_CONTINUED = re.compile(r"\\\n")
_SYSTEM_PATH = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"


@dataclass(frozen=True)
class Image:
    """Program, arguments and variables of a container that says nothing else."""

    entrypoint: tuple[str, ...] = ()
    arguments: tuple[str, ...] = ()
    environment: Mapping[str, str] = field(default_factory=dict)

    def command(self, command: tuple[str, ...], arguments: tuple[str, ...]) -> tuple[str, ...]:
        """What runs in a container: its command replaces the image's arguments too."""
        if command:
            return command + arguments
        return self.entrypoint + (arguments or self.arguments)


def read_image(dockerfile: str, installed: str) -> Image:
    """The last stage of a Dockerfile; what it installs into /opt/millstream is in ``installed``."""
    words: dict[str, tuple[str, ...]] = {}
    environment = {"PATH": _SYSTEM_PATH}
    for line in _CONTINUED.sub(" ", dockerfile).splitlines():
        instruction, _, rest = line.partition(" ")
        if instruction == "FROM":
            words, environment = {}, {"PATH": _SYSTEM_PATH}
        elif instruction in ("ENTRYPOINT", "CMD"):
            words[instruction] = tuple(json.loads(rest))
        elif instruction == "ENV":
            for assignment in shlex.split(rest):
                name, _, value = assignment.partition("=")
                value = value.replace("$PATH", environment["PATH"])
                environment[name] = value.replace("/opt/millstream", installed)
    return Image(words.get("ENTRYPOINT", ()), words.get("CMD", ()), environment)


def local_image() -> Image:
    """The project's image, which runs the same code as this process."""
    image = read_image((ROOT / "deploy" / "Dockerfile").read_text(), sys.prefix)
    if path := os.environ.get("PYTHONPATH"):
        return replace(image, environment={**image.environment, "PYTHONPATH": path})
    return image
