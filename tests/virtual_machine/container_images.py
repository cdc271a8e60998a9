"""Builds container images without Docker, and saves them in the format of ``docker save``.

A minimal Debian 12 with the Python of the tests replaces the Dockerfile's base image.
"""

import hashlib
import json
import re
import shlex
import shutil
from pathlib import Path
from typing import Any

from tests.cluster.kubelet.image import read_image
from tests.virtual_machine.root_folder import RootFolder, run

PAUSE_IMAGE = "pause:test"
# The instructions that change no files.
_DESCRIPTIONS = ("ENV", "USER", "VOLUME", "EXPOSE", "ENTRYPOINT", "CMD")


class ImageArchive:
    """Collects images that share their base layer. The first is the pause image."""

    def __init__(self, minimal_debian: RootFolder, folder: Path) -> None:
        self._folder = folder
        self._content = folder / "content"
        self._content.mkdir(parents=True)
        self._manifest: list[dict[str, Any]] = []
        self._base = minimal_debian.copy(folder / "base")
        self._base.run("ln -s python3.14 /usr/local/bin/python")
        self._base.run("apt-get clean; rm -r /var/lib/apt/lists")
        self._base_layer = self._add_layer(self._base, sorted(_change_times(self._base)))
        self._add_image(PAUSE_IMAGE, [self._base_layer], {"Entrypoint": ["/bin/sleep", "infinity"]})

    def build(self, source: Path) -> str:
        """Run the steps of the Dockerfile in a clone. Returns the tag that its comment suggests."""
        dockerfile = (source / "deploy/Dockerfile").read_text()
        [tag] = re.findall(r"docker build .* -t (\S+)", dockerfile)
        stages: dict[str, RootFolder] = {}
        for line in re.findall(r"^[A-Z].*", dockerfile.replace("\\\n", " "), re.MULTILINE):
            instruction, _, rest = line.partition(" ")
            if instruction == "FROM":
                base, _, name = rest.partition(" AS ")
                assert base.startswith("python:3."), f"cannot replace {base}"
                root = stages[name] = self._base.copy(self._folder / f"stage-{name}")
                unchanged = _change_times(root)
                folder = "/"
            elif instruction == "WORKDIR":
                folder = rest
                (root / folder).mkdir(parents=True, exist_ok=True)
            elif instruction == "COPY":
                _copy(shlex.split(rest), source, stages, root, folder)
            elif instruction == "RUN":
                root.run(rest, folder)
            else:
                assert instruction in _DESCRIPTIONS, f"cannot build: {line}"
        changed = [
            name for name, time in _change_times(root).items() if unchanged.get(name) != time
        ]
        layers = [self._base_layer, self._add_layer(root, sorted(changed))]
        self._add_image(tag, layers, _runtime_settings(dockerfile))
        for stage in stages.values():
            shutil.rmtree(stage.path)
        return str(tag)

    def save(self, path: Path) -> None:
        """Write the archive, and delete the folder."""
        (self._content / "manifest.json").write_text(json.dumps(self._manifest))
        names = [file.name for file in self._content.iterdir()]
        run("tar", "--create", "--file", path, "--directory", self._content, *names)
        shutil.rmtree(self._folder)

    def _add_layer(self, root: RootFolder, names: list[str]) -> str:
        """Store these files, and return the layer's digest."""
        listing, layer = self._folder / "names", self._folder / "layer"
        listing.write_text("\0".join(names))
        selection = ("--directory", root.path, "--no-recursion", "--null", "--files-from", listing)
        run("tar", "--create", "--numeric-owner", "--file", layer, *selection)
        with layer.open("rb") as file:
            digest = hashlib.file_digest(file, "sha256").hexdigest()
        layer.rename(self._content / digest)
        return digest

    def _add_image(self, tag: str, layers: list[str], settings: dict[str, Any]) -> None:
        files = {"type": "layers", "diff_ids": [f"sha256:{digest}" for digest in layers]}
        config = {"architecture": "amd64", "os": "linux", "config": settings, "rootfs": files}
        name = f"image-{len(self._manifest)}.json"
        (self._content / name).write_text(json.dumps(config))
        self._manifest.append({"Config": name, "RepoTags": [tag], "Layers": layers})


def _copy(
    words: list[str], context: Path, stages: dict[str, RootFolder], root: RootFolder, folder: str
) -> None:
    if words[0].startswith("--from="):
        context = stages[words.pop(0).removeprefix("--from=")].path
    *sources, destination = words
    target = root / str(Path(folder, destination))
    target.mkdir(parents=True, exist_ok=True)
    for source in (context / name.lstrip("/") for name in sources):
        # The bytecode stays valid only if the sources keep their times.
        run("cp", "--archive", f"{source}/." if source.is_dir() else source, target)


def _change_times(root: RootFolder) -> dict[str, str]:
    listed = run("find", root.path, "-mindepth", "1", "-printf", r"%P %C@\0")
    return dict(entry.rsplit(" ", 1) for entry in listed.split("\0")[:-1])


def _runtime_settings(dockerfile: str) -> dict[str, Any]:
    image = read_image(dockerfile, "/opt/millstream")
    [user] = re.findall("^USER (.+)", dockerfile, re.MULTILINE)
    return {
        "Entrypoint": image.entrypoint,
        "Cmd": image.arguments,
        "Env": [f"{name}={value}" for name, value in image.environment.items()],
        "User": user,
        "Volumes": {path: {} for path in re.findall("^VOLUME (.+)", dockerfile, re.MULTILINE)},
    }
