"""Reads the diffs of the mutants, and applies them to a copy of the packages."""

import os
import re
import shutil
import subprocess
from dataclasses import dataclass
from hashlib import sha256
from pathlib import Path

from tests.repository import ROOT

FOLDER = ROOT / "tests" / "mutants"
PACKAGES = (
    "protos/python/millstream_protocol",
    "services/millstream_server",
    "metadata_raft/millstream_metadata",
    "metadata_raft/millstream_raft",
    "client_sdk/python/millstream",
)


@dataclass(frozen=True, slots=True)
class Mutant:
    """A planted bug."""

    path: Path
    # A description of the bug.
    bug: str

    @property
    def name(self) -> str:
        """The diff's folder and file name, such as ``simulation/08-image-goes-back``."""
        return f"{self.path.parent.name}/{self.path.stem}"

    @property
    def digest(self) -> str:
        """A hash of the diff."""
        return sha256(self.path.read_bytes()).hexdigest()[:12]


@dataclass(frozen=True, slots=True)
class SimulationMutant(Mutant):
    """A bug that the simulation must find."""

    # The invariants that it violates (docs/design/invariants.md).
    rules: str
    # The seed of the schedule that catches it.
    seed: int
    # The SCHEDULES value for ``make sim``, or empty for the usual mix.
    schedules: str


@dataclass(frozen=True, slots=True)
class UnitMutant(Mutant):
    """A bug that one test must find."""

    # The test's node id in pytest.
    test: str


def read_mutant(path: Path) -> SimulationMutant | UnitMutant:
    """Read a mutant from a diff and its header. Raises ValueError."""
    head, mark, _ = path.read_text().partition("\n--- a/")
    parts = re.split(r"^(Bug|Rules|Schedules|Seed|Test): ", head, flags=re.MULTILINE)[1:]
    values = (" ".join(value.split()) for value in parts[1::2])
    fields = {key: value for key, value in zip(parts[::2], values, strict=True) if value}
    if mark and fields.keys() == {"Bug", "Test"} and "::" in fields["Test"]:
        return UnitMutant(path, fields["Bug"], fields["Test"])
    if mark and fields.keys() - {"Schedules"} == {"Bug", "Rules", "Seed"}:
        schedules = fields.get("Schedules", "")
        return SimulationMutant(
            path, fields["Bug"], fields["Rules"], int(fields["Seed"]), schedules
        )
    raise ValueError(
        f"{path.name}: the header must have Bug, and either Rules and Seed, or Test as FILE::NAME"
    )


def all_mutants() -> list[SimulationMutant | UnitMutant]:
    """Return every mutant, ordered by folder and number."""
    paths = FOLDER.glob("*/*.diff")
    ordered = sorted(paths, key=lambda path: (path.parent, int(path.name.partition("-")[0])))
    return [read_mutant(path) for path in ordered]


def copy_packages(target: Path) -> None:
    """Copy the production packages to ``target``, keeping the paths that the diffs use."""
    for package in PACKAGES:
        # Include the bytecode, so that only the changed file is recompiled.
        shutil.copytree(ROOT / package, target / package)


def apply(mutant: Mutant, target: Path) -> None:
    """Plant the bug in a copy. Raises CalledProcessError if the diff does not apply."""
    command = ["git", "apply", "-C1", str(mutant.path)]
    environment = {**os.environ, "GIT_CEILING_DIRECTORIES": str(target.parent)}
    subprocess.run(command, cwd=target, env=environment, check=True, capture_output=True, text=True)


def python_path(target: Path) -> str:
    """Return a PYTHONPATH that makes a copy take precedence over the installed packages."""
    return os.pathsep.join(str((target / package).parent) for package in PACKAGES)
