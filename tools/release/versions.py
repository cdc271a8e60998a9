"""The version of a release in each ecosystem's notation, and the files that state it."""

import re
import tomllib
from dataclasses import dataclass
from pathlib import Path

from tools.release.errors import ReleaseError

_PYTHON_VERSION = re.compile(r"(\d+\.\d+\.\d+)(?:(\.dev|rc)(\d+))?")
#: A file, the notation that it uses, and a pattern whose group is the version.
PLACES = (
    ("client_sdk/python/millstream/__init__.py", "python", r'^__version__ = "(.*)"'),
    ("client_sdk/typescript/package.json", "semantic", r'^  "version": "(.*)"'),
    ("client_sdk/typescript/package-lock.json", "semantic", r'/client",\s+"version": "(.*)"'),
    ("client_sdk/java/pom.xml", "maven", r">millstream</artifactId>\s+<version>(.*)<"),
    ("client_sdk/java/README.md", "maven", r">millstream</artifactId>\s+<version>(.*)<"),
    ("deploy/helm/millstream/Chart.yaml", "semantic", r'^version: "?([^"\s]+)'),
    ("deploy/helm/millstream/Chart.yaml", "python", r'^appVersion: "?([^"\s]+)'),
    ("deploy/kubernetes/base/kustomization.yaml", "python", r'newTag: "?([^"\s]+)'),
    ("deploy/compose.yaml", "python", r"image: millstream:(\S+)"),
)


@dataclass(frozen=True)
class Version:
    """One version, as Python, Semantic Versioning (npm, Helm and Go) and Maven write it."""

    python: str
    semantic: str
    maven: str

    @classmethod
    def parse(cls, text: str) -> "Version":
        """Parse Python's notation. Raises ReleaseError."""
        match = _PYTHON_VERSION.fullmatch(text)
        if match is None:
            raise ReleaseError(f"the version {text} is not like 1.2.3, 1.2.3rc1 or 1.2.3.dev0")
        base, stage, number = match.groups()
        semantic = f"{base}-{stage.lstrip('.')}.{number}" if stage else base
        return cls(text, semantic, f"{base}-SNAPSHOT" if stage == ".dev" else semantic)

    @property
    def is_development(self) -> bool:
        """True for a version that is not meant to be published."""
        return ".dev" in self.python


def agreed_version(root: Path) -> Version:
    """Return the version in pyproject.toml. Raises ReleaseError, which lists every file that
    disagrees with it."""
    project = tomllib.loads((root / "pyproject.toml").read_text())["project"]
    version = Version.parse(project["version"])
    problems = []
    for name, notation, pattern in PLACES:
        expected = getattr(version, notation)
        found = re.findall(pattern, (root / name).read_text(), re.MULTILINE) or ["no version"]
        problems += [f"{name} has {one} instead of {expected}" for one in found if one != expected]
    problems += _go_module_problems((root / "client_sdk/go/go.mod").read_text(), version)
    if problems:
        raise ReleaseError("\n  ".join(["the versions differ from pyproject.toml:", *problems]))
    return version


def go_module_path(go_mod: str) -> str:
    """Return the module's path from the text of its go.mod."""
    return re.findall(r"^module (\S+)", go_mod, re.MULTILINE)[0]


def _go_module_problems(go_mod: str, version: Version) -> list[str]:
    """A Go module states only its major version, as a suffix of its path from version 2 on."""
    path = go_module_path(go_mod)
    major = int(version.semantic.partition(".")[0])
    expected = re.sub(r"/v\d+$", "", path) + (f"/v{major}" if major > 1 else "")
    return [] if path == expected else [f"client_sdk/go/go.mod has {path} instead of {expected}"]
