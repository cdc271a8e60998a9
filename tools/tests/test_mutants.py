"""The diffs of the planted bugs apply, and the simulator finds some of the bugs quickly."""

import subprocess
from pathlib import Path

import pytest

from tools.campaigns.simulation.mutants import (
    Mutant,
    all_mutants,
    apply,
    copy_packages,
    python_path,
)
from tools.campaigns.simulation.player import Player

MUTANTS = all_mutants()
# The invariants of metadata, replication, producers, recovery, the archive, backups, queues
# and sealed copies.
RULES = {
    *(str(number) for number in range(1, 23)),
    "34",
    *map(str, range(45, 55)),
    "57",
    "58",
    "59",
    *map(str, range(61, 64)),
}
# The mutants that every test run checks. If a change to the simulator alters the schedules, ``make
# mutants ONLY=<name>`` prints a new seed.
QUICK = (
    "request-executed-twice",
    "leader-epoch-not-stepped",
    "fenced-follower-stays-in-sync",
    "joiner-of-another-registration",
    "eligible-leader-forgotten",
    "unclean-restart-keeps-its-place",
    "mark-moves-below-minimum",
    "joins-below-high-watermark",
    "truncates-to-high-watermark",
    "no-repeat-detected",
    "drained-leader-put-out",
    "kafka-fetch-past-high-watermark",
    "rest-of-joined-batch-lacks-first",
)


@pytest.fixture(scope="module")
def copy(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A copy of the packages."""
    target = tmp_path_factory.mktemp("mutants")
    copy_packages(target)
    return target


def test_every_diff_applies(copy: Path) -> None:
    """If a diff does not apply, its code has changed. Plant the same bug in the new code."""
    stale = []
    for mutant in MUTANTS:
        try:
            apply(mutant, copy)
            subprocess.run(["git", "apply", "-C1", "-R", str(mutant.path)], cwd=copy, check=True)
        except subprocess.CalledProcessError as error:
            stale.append(f"{mutant.name}: {error.stderr}")
    assert not stale, "\n".join(stale)


def test_there_is_a_mutant_for_every_rule() -> None:
    covered = {
        rule.rstrip("ab") for mutant in MUTANTS for rule in mutant.rules.replace(" ", "").split(",")
    }
    assert covered >= RULES, sorted(RULES - covered)
    assert len(MUTANTS) >= 30


def test_a_diff_without_a_header_is_refused(tmp_path: Path) -> None:
    path = tmp_path / "01-nameless.diff"
    path.write_text("--- a/x\n+++ b/x\n")
    with pytest.raises(ValueError, match="header"):
        Mutant.read(path)


@pytest.mark.campaign
@pytest.mark.parametrize("name", QUICK)
def test_the_simulator_finds_it(name: str, tmp_path: Path) -> None:
    (mutant,) = [one for one in MUTANTS if one.name.partition("-")[2] == name]
    copy_packages(tmp_path)
    apply(mutant, tmp_path)
    with Player(python_path(tmp_path)) as player:
        violations = player.violations(mutant.schedules, mutant.seed)
    assert violations, f"seed {mutant.seed} no longer shows {name}"
