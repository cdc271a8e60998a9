"""``make mutants``: plants bugs in production code, one at a time. The simulator must find each.

A mutant is a diff in ``tests/simulation/mutants``. It is applied to a copy of the packages, and
the schedules of ``make sim`` run on the copy. The mutant is *caught* if the simulator reports
a violation. It *counts* only if it passes the schedules without faults, because a bug that any test
would detect proves little. The unchanged code must pass the same seeds.

Each diff names the seed that last caught it. If that seed no longer does, because the code or the
simulator has changed, other seeds are tried. Write the seed that catches it into the diff.

Variables:

- SEEDS and FIRST_SEED: the other seeds to try.
- QUIET_SEEDS: the number of schedules without faults. They take most of the time, and 0 is enough
  to check that the simulator still finds the bugs.
- JOBS: the number of parallel processes.
- ONLY: a substring of the names of the mutants to run.
- RESUME: a file that stores the results, so that an interrupted campaign can continue. Missed
  mutants and changed diffs are tried again.
"""

import compileall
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

from tests.repository import ROOT
from tools.campaigns.simulation.player import EndlessScheduleError, Player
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


def attempt(mutant: Mutant, seeds: int, first_seed: int, quiet_seeds: int) -> Trial:
    """Try to find a mutant."""
    trial = Trial(mutant.name, mutant.digest, [], None, [])
    with tempfile.TemporaryDirectory(prefix="millstream-mutant-") as folder:
        target = Path(folder)
        copy_packages(target)
        apply(mutant, target)
        try:
            with Player(python_path(target)) as player:
                _catch(player, mutant, range(first_seed, first_seed + seeds), trial)
                if trial.seed is not None:
                    quiet = range(first_seed, first_seed + quiet_seeds)
                    trial.quiet = _quiet_violations(player, mutant, quiet)
        except EndlessScheduleError as error:
            progress(f"{mutant.name}: {error}")
            trial.seed = None
    return trial


def _catch(player: Player, mutant: Mutant, other_seeds: range, trial: Trial) -> None:
    for seed in dict.fromkeys((mutant.seed, *other_seeds)):
        trial.violations = player.violations(mutant.schedules, seed)
        if set(trial.violations) - _NO_CATCH:
            trial.seed = seed
            return


def _quiet_violations(player: Player, mutant: Mutant, seeds: range) -> list[str]:
    for seed in seeds:
        violations = player.violations(mutant.schedules, seed, faults=False)
        if violations:
            return violations
    return []


def _unchanged_code_passes(schedules: Sequence[tuple[str, int]], jobs: int) -> bool:
    """Run each (SCHEDULES value, seed) without a mutant."""

    def share_passes(job: int) -> bool:
        passes = True
        with Player(python_path(ROOT)) as player:
            for kind, seed in schedules[job::jobs]:
                violations = player.violations(kind, seed)
                if violations:
                    progress(f"SCHEDULES={kind} FIRST_SEED={seed} fails unchanged: {violations}")
                    passes = False
        return passes

    with ThreadPoolExecutor(jobs) as pool:
        return all(list(pool.map(share_passes, range(min(jobs, len(schedules))))))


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
    for package in PACKAGES:  # Otherwise each copy may compile all its modules.
        compileall.compile_dir(ROOT / package, quiet=1)
    jobs = integer("JOBS", 2)
    trials = _try_all(mutants, jobs, resume, (seeds, first_seed, quiet_seeds))
    caught = [trial for trial in trials if trial.caught]
    kinds = {mutant.name: mutant.schedules for mutant in mutants}
    shown = sorted({(kinds[trial.name], trial.seed or 0) for trial in caught})
    unchanged_passes = _unchanged_code_passes(shown, jobs)
    print_result(
        {
            "first_seed": first_seed,
            "seeds_max": seeds,
            "quiet_seeds": quiet_seeds,
            "mutants": len(trials),
            "caught": len(caught),
            "missed": [one.name for one in trials if one.counts and not one.caught],
            "do_not_count": [one.name for one in trials if not one.counts],
            "unmutated_passes": unchanged_passes,
            "seeds": {trial.name: trial.seed for trial in caught},
            "seconds": round(time.monotonic() - began, 1),
        }
    )
    return 0 if trials and len(caught) == len(trials) and unchanged_passes else 1


if __name__ == "__main__":
    sys.exit(main())
