"""``make mutants``: plants bugs in production code, one at a time. The simulator must find each.

A mutant is a diff in ``tests/simulation/mutants``. It is applied to a copy of the packages, and
``tools.campaigns.simulation.sim`` runs on the copy. The mutant is *caught* if the simulator reports
a violation. It *counts* only if it passes the schedules without faults, because a bug that any test
would detect proves little. The unchanged code must pass the same seeds.

Each diff names the seed that last caught it. If that seed no longer does, because the code or the
simulator has changed, other seeds are tried. Write the seed that catches it into the diff.

Variables:

- SEEDS and FIRST_SEED: the other seeds to try.
- QUIET_SEEDS: the number of schedules without faults.
- JOBS: the number of parallel processes.
- ONLY: a substring of the names of the mutants to run.
- RESUME: a file that stores the results, so that an interrupted campaign can continue. Missed
  mutants and changed diffs are tried again.
"""

import json
import os
import re
import shutil
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import asdict, dataclass
from hashlib import sha256
from pathlib import Path
from typing import Any

from tests.repository import ROOT
from tools.figures import integer, print_result, progress

FOLDER = ROOT / "tests" / "simulation" / "mutants"
PACKAGES = (
    "protos/python/millstream_protocol",
    "services/millstream_server",
    "metadata_raft/millstream_metadata",
    "metadata_raft/millstream_raft",
    "client_sdk/python/millstream",
)
# These violations mean that the cluster did not start, which does not count as a catch.
_NO_CATCH = frozenset({"no-topics"})
# The maximum time for one seed on a busy machine, in seconds.
_SEED_S_MAX = 60


@dataclass(frozen=True, slots=True)
class Mutant:
    """A planted bug."""

    name: str
    path: Path
    # A description of the bug.
    bug: str
    # The invariants that it violates (docs/design/invariants.md).
    rules: str
    # The seed of the schedule that catches it.
    seed: int
    # The SCHEDULES value for ``make sim``, or empty for the usual mix.
    schedules: str

    @classmethod
    def read(cls, path: Path) -> "Mutant":
        """Read a mutant from a diff and its header. Raises ValueError."""
        head, mark, _ = path.read_text().partition("\n--- a/")
        parts = re.split(r"^(Bug|Rules|Schedules|Seed): ", head, flags=re.MULTILINE)[1:]
        fields = {key: " ".join(value.split()) for key, value in _pairs(parts)}
        if not mark or not all(fields.get(key) for key in ("Bug", "Rules", "Seed")):
            raise ValueError(f"{path.name}: the header must have Bug, Rules and Seed fields")
        return cls(
            path.stem,
            path,
            fields["Bug"],
            fields["Rules"],
            int(fields["Seed"]),
            fields.get("Schedules", ""),
        )

    @property
    def digest(self) -> str:
        """A hash of the diff."""
        return sha256(self.path.read_bytes()).hexdigest()[:12]


def _pairs(parts: Sequence[str]) -> Iterator[tuple[str, str]]:
    """Return consecutive items as pairs."""
    return zip(parts[::2], parts[1::2], strict=True)


def all_mutants() -> list[Mutant]:
    """Every mutant, in order."""
    paths = sorted(FOLDER.glob("*.diff"), key=lambda path: int(path.name.partition("-")[0]))
    return [Mutant.read(path) for path in paths]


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


@dataclass(slots=True)
class Trial:
    """The result of testing one mutant."""

    name: str
    digest: str
    # The violations in schedules without faults. If there are any, the mutant does not count.
    quiet: list[str]
    # The seed that caught the mutant, or None.
    seed: int | None
    # The violations that this seed found.
    violations: list[str]

    @property
    def counts(self) -> bool:
        """Whether the mutant passes the schedules without faults."""
        return not self.quiet

    @property
    def caught(self) -> bool:
        """True if it counts and was found."""
        return self.counts and self.seed is not None


def simulate(
    target: Path, seeds: int, first_seed: int, *, faults: bool, schedules: str = ""
) -> dict[str, Any]:
    """Run the simulator on a copy until the first violation, and return its result line."""
    environment = {
        **os.environ,
        "PYTHONPATH": python_path(target),
        "SEEDS": str(seeds),
        "FIRST_SEED": str(first_seed),
        "FAULTS": str(int(faults)),
        "SCHEDULES": schedules,
        "JOBS": "1",
        "SHRINK": "0",
        "STOP": "1",
        "MINUTES": "0",
        "RESUME": "",
    }
    try:
        done = subprocess.run(
            [sys.executable, "-m", "tools.campaigns.simulation.sim"],
            cwd=ROOT,
            env=environment,
            capture_output=True,
            text=True,
            timeout=_SEED_S_MAX * seeds,
            check=False,
        )
    except subprocess.TimeoutExpired:
        return {"failing_seeds": [], "violations": {}, "schedules": 0}
    lines = done.stdout.splitlines()
    if not lines:
        raise RuntimeError(
            f"the simulator exited with code {done.returncode}: {done.stderr[-2000:]}"
        )
    found: dict[str, Any] = json.loads(lines[-1])
    return found


def attempt(mutant: Mutant, seeds: int, first_seed: int, quiet_seeds: int) -> Trial:
    """Try to find a mutant."""
    with tempfile.TemporaryDirectory(prefix="millstream-mutant-") as folder:
        target = Path(folder)
        copy_packages(target)
        apply(mutant, target)
        trial = Trial(mutant.name, mutant.digest, [], None, [])
        for first, count in ((mutant.seed, 1), (first_seed, seeds)):
            found = simulate(target, count, first, faults=True, schedules=mutant.schedules)
            trial.violations = sorted(found["violations"])
            if found["failing_seeds"] and not set(trial.violations) <= _NO_CATCH:
                trial.seed = found["failing_seeds"][0]
                quiet = simulate(
                    target, quiet_seeds, first_seed, faults=False, schedules=mutant.schedules
                )
                trial.quiet = sorted(quiet["violations"])
                break
    return trial


def _load(path: Path | None) -> dict[str, Trial]:
    if path is None or not path.exists():
        return {}
    trials = [Trial(**json.loads(line)) for line in path.read_text().splitlines()]
    return {trial.digest: trial for trial in trials if trial.seed is not None}


def _try_all(
    mutants: Sequence[Mutant], jobs: int, resume: Path | None, sizes: tuple[int, int, int]
) -> list[Trial]:
    known = _load(resume)

    def work(mutant: Mutant) -> Trial:
        trial = known.get(mutant.digest)
        if trial is None:
            trial = attempt(mutant, *sizes)
            if resume is not None:
                with resume.open("a") as file:
                    file.write(json.dumps(asdict(trial)) + "\n")
        told = f"caught by seed {trial.seed}: {', '.join(trial.violations)}"
        if trial.seed != mutant.seed:
            told += f"; write this seed into its diff in place of {mutant.seed}"
        if not trial.caught:
            told = "missed" if trial.counts else f"does not count: {', '.join(trial.quiet)}"
        progress(f"{mutant.name} (invariant {mutant.rules}): {told}")
        return trial

    with ThreadPoolExecutor(jobs) as pool:
        return list(pool.map(work, mutants))


def main() -> int:
    """Return 0 if every mutant was caught and the unchanged code passes the same seeds."""
    seeds, first_seed = integer("SEEDS", 30), integer("FIRST_SEED", 1)
    quiet_seeds = integer("QUIET_SEEDS", 3)
    resume = Path(os.environ["RESUME"]) if os.environ.get("RESUME") else None
    mutants = [one for one in all_mutants() if os.environ.get("ONLY", "") in one.name]
    began = time.monotonic()
    trials = _try_all(mutants, integer("JOBS", 2), resume, (seeds, first_seed, quiet_seeds))
    caught = [trial for trial in trials if trial.caught]
    kinds = {mutant.name: mutant.schedules for mutant in mutants}
    shown = sorted({(kinds[trial.name], trial.seed or 0) for trial in caught})
    sound = not any(
        simulate(ROOT, 1, seed, faults=True, schedules=kind)["violations"] for kind, seed in shown
    )
    print_result(
        {
            "first_seed": first_seed,
            "seeds_max": seeds,
            "quiet_seeds": quiet_seeds,
            "mutants": len(trials),
            "caught": len(caught),
            "missed": [one.name for one in trials if one.counts and not one.caught],
            "do_not_count": [one.name for one in trials if not one.counts],
            "unmutated_passes": sound,
            "seeds": {trial.name: trial.seed for trial in caught},
            "seconds": round(time.monotonic() - began, 1),
        }
    )
    return 0 if trials and len(caught) == len(trials) and sound else 1


if __name__ == "__main__":
    sys.exit(main())
