"""Looks for a planted bug with the schedules of the simulation."""

from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from tests.repository import ROOT
from tools.campaigns.mutants.diffs import SimulationMutant, apply, python_path
from tools.campaigns.mutants.player import EndlessScheduleError, Player
from tools.campaigns.mutants.trial import Trial
from tools.figures import progress

# These violations mean that the cluster did not start, which does not count as a catch.
_NO_CATCH = frozenset({"no-topics"})


def try_seeds(mutant: SimulationMutant, copy: Path, seeds: range, quiet_seeds: range) -> Trial:
    """Plant the bug in a copy of the packages, and run its own seed and then ``seeds``. The
    schedules of ``quiet_seeds`` run without faults."""
    apply(mutant, copy)
    try:
        with Player(python_path(copy)) as player:
            trial = _catch(player, mutant, seeds)
            for seed in quiet_seeds if trial.verdict == "caught" else ():
                if violations := player.violations(mutant.schedules, seed, faults=False):
                    return Trial("invalid", f"without faults: {', '.join(violations)}")
            return trial
    except EndlessScheduleError as error:
        return Trial("missed", str(error))


def _catch(player: Player, mutant: SimulationMutant, other_seeds: range) -> Trial:
    for seed in dict.fromkeys((mutant.seed, *other_seeds)):
        violations = player.violations(mutant.schedules, seed)
        if set(violations) - _NO_CATCH:
            detail = f"invariant {mutant.rules}, seed {seed}: {', '.join(violations)}"
            if seed != mutant.seed:
                detail += f"; write this seed into its diff in place of {mutant.seed}"
            return Trial("caught", detail, seed)
    return Trial("missed", f"no seed violates invariant {mutant.rules}")


def unchanged_code_passes(schedules: Sequence[tuple[str, int]], jobs: int) -> bool:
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
