"""Runs a client's failed tests again. Many of them wait for only a few seconds, which a busy
machine can exceed. Running the whole suite again would give the others a new chance to fail."""

from collections import Counter
from collections.abc import Callable, Mapping
from pathlib import Path

from tools.figures import progress

RERUNS = 2
#: Runs the named tests, or all for None, on a new node in a folder. Returns each test's outcome.
Run = Callable[[Path, list[str] | None], Mapping[str, str]]


def run_with_reruns(run: Run, folder: Path) -> dict[str, int]:
    """Return the count of each final outcome, an exit code, and how many tests failed at first."""
    outcomes = dict(run(folder / "0", None))
    at_first = _failed(outcomes)
    for number in range(1, RERUNS + 1):
        if failed := _failed(outcomes):
            progress(f"running again: {' '.join(failed)}")
            outcomes |= run(folder / str(number), failed)
    result = {**Counter(outcomes.values()), "exit_code": int(bool(_failed(outcomes)))}
    return {**result, "failed_in_first_run": len(at_first)} if at_first else result


def _failed(outcomes: Mapping[str, str]) -> list[str]:
    return [name for name, outcome in outcomes.items() if outcome == "failed"]
