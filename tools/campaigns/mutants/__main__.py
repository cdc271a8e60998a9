"""``make mutants``: plants bugs in production code, one at a time, and checks that each is caught.

A mutant is a diff in ``tests/mutants``, which is applied to a copy of the packages. Its header
describes the bug after ``Bug:``, and says what must catch it.

A diff in ``simulation`` names the invariants that it violates (``Rules:``), the ``Seed:`` that last
caught it, and optionally the ``Schedules:`` of ``make sim``. It is caught if the simulator reports
a violation. It counts only if it passes the schedules without faults, because a bug that any test
would detect proves little. The unchanged code must pass the same seeds. If the seed no longer
catches it, because the code or the simulator has changed, other seeds are tried. Write the seed
that catches it into the diff.

A diff in ``unit`` names a test as ``Test: FILE::NAME``. It is caught if that test passes without
the bug and fails with it. An error in an import or a fixture is no catch, and neither is a crash of
pytest. CI must run the test, so it cannot have the mark ``full`` or ``campaign``.

Variables:

- SEEDS and FIRST_SEED: the other seeds to try.
- QUIET_SEEDS: the number of schedules without faults. They take most of the time, and 0 is enough
  to check that the simulator still finds the bugs.
- JOBS: the number of parallel processes.
- ONLY: a substring of the names of the mutants to run. A name begins with its folder, so ``unit/``
  selects the mutants that name a test.
- RESUME: a file that stores the results, so that an interrupted campaign can continue. Changed
  diffs and mutants that were not caught are tried again.
"""

import compileall
import json
import os
import sys
import tempfile
import time
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import asdict
from functools import partial
from pathlib import Path

from tests.repository import ROOT
from tools.campaigns.mutants.diffs import (
    PACKAGES,
    SimulationMutant,
    UnitMutant,
    all_mutants,
    copy_packages,
)
from tools.campaigns.mutants.named_tests import try_test
from tools.campaigns.mutants.seeds import try_seeds, unchanged_code_passes
from tools.campaigns.mutants.trial import Trial
from tools.figures import integer, print_result, progress

_Mutant = SimulationMutant | UnitMutant


def _attempt(seeds: range, quiet_seeds: range, mutant: _Mutant) -> Trial:
    with tempfile.TemporaryDirectory(prefix="millstream-mutant-") as folder:
        copy = Path(folder)
        copy_packages(copy)
        if isinstance(mutant, UnitMutant):
            return try_test(mutant, copy)
        return try_seeds(mutant, copy, seeds, quiet_seeds)


def _load_catches(path: Path | None) -> dict[str, Trial]:
    """Return the trials that need no repetition, by the digest of their diff."""
    if path is None or not path.exists():
        return {}
    lines = map(json.loads, path.read_text().splitlines())
    trials = {line.pop("digest"): Trial(**line) for line in lines}
    return {digest: trial for digest, trial in trials.items() if trial.verdict == "caught"}


def _try_all(
    mutants: Sequence[_Mutant], attempt: Callable[[_Mutant], Trial], jobs: int, resume: Path | None
) -> dict[_Mutant, Trial]:
    known = _load_catches(resume)

    def work(mutant: _Mutant) -> Trial:
        trial = known.get(mutant.digest)
        if trial is None:
            trial = attempt(mutant)
            if resume is not None:
                with resume.open("a") as file:
                    file.write(json.dumps({"digest": mutant.digest, **asdict(trial)}) + "\n")
        progress(f"{mutant.name}: {trial.verdict}: {trial.detail}")
        return trial

    with ThreadPoolExecutor(jobs) as pool:
        return dict(zip(mutants, pool.map(work, mutants), strict=True))


def main() -> int:
    """Return 0 if every mutant was caught, and the unchanged code passes the same checks."""
    first_seed = integer("FIRST_SEED", 1)
    seeds = range(first_seed, first_seed + integer("SEEDS", 30))
    quiet_seeds = range(first_seed, first_seed + integer("QUIET_SEEDS", 3))
    resume = Path(os.environ["RESUME"]) if os.environ.get("RESUME") else None
    mutants = [one for one in all_mutants() if os.environ.get("ONLY", "") in one.name]
    began = time.monotonic()
    for package in PACKAGES:  # Otherwise each copy may compile all its modules.
        compileall.compile_dir(ROOT / package, quiet=1)
    jobs = integer("JOBS", 2)
    trials = _try_all(mutants, partial(_attempt, seeds, quiet_seeds), jobs, resume)
    catching_seeds = {
        mutant: trial.seed
        for mutant, trial in trials.items()
        if isinstance(mutant, SimulationMutant) and trial.seed is not None
    }
    schedules = sorted({(mutant.schedules, seed) for mutant, seed in catching_seeds.items()})
    unchanged_passes = unchanged_code_passes(schedules, jobs)

    def names(verdict: str) -> list[str]:
        return [mutant.name for mutant, trial in trials.items() if trial.verdict == verdict]

    print_result(
        {
            "first_seed": first_seed,
            "seeds_max": len(seeds),
            "quiet_seeds": len(quiet_seeds),
            "mutants": len(trials),
            "caught": len(names("caught")),
            "missed": names("missed"),
            "do_not_count": names("invalid"),
            "unmutated_passes": unchanged_passes,
            "seeds": {mutant.name: seed for mutant, seed in catching_seeds.items()},
            "seconds": round(time.monotonic() - began, 1),
        }
    )
    return 0 if trials and len(names("caught")) == len(trials) and unchanged_passes else 1


if __name__ == "__main__":
    sys.exit(main())
