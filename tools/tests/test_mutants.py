"""The diffs of the planted bugs apply, and only a real failure counts as a catch."""

import subprocess
import sys
from pathlib import Path

import pytest

from tests.repository import ROOT
from tools.campaigns.mutants.diffs import (
    SimulationMutant,
    UnitMutant,
    all_mutants,
    apply,
    copy_packages,
    python_path,
    read_mutant,
)
from tools.campaigns.mutants.named_tests import CI_MARKS, run_test, try_test
from tools.campaigns.mutants.player import Player

MUTANTS = all_mutants()
SIMULATED = [mutant for mutant in MUTANTS if isinstance(mutant, SimulationMutant)]
# The invariants of metadata, replication, producers, recovery, the archive, backups, queues,
# sealed copies and missed deletions.
RULES = {
    *(str(number) for number in range(1, 23)),
    "34",
    *map(str, range(45, 55)),
    "57",
    "58",
    "59",
    *map(str, range(61, 65)),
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
        rule.rstrip("ab")
        for mutant in SIMULATED
        for rule in mutant.rules.replace(" ", "").split(",")
    }
    assert covered >= RULES, sorted(RULES - covered)
    assert len(SIMULATED) >= 30


def test_each_diff_is_in_the_folder_of_its_kind() -> None:
    kinds = {(mutant.path.parent.name, type(mutant)) for mutant in MUTANTS}
    assert kinds == {("simulation", SimulationMutant), ("unit", UnitMutant)}


@pytest.mark.parametrize(
    "header",
    [
        "",
        "Bug: a bug\nRules: 1\n",
        "Bug: a bug\nTest: test_file.py\n",
        "Bug: a bug\nRules: 1\nSeed: 1\nTest: test_file.py::test_name\n",
    ],
)
def test_a_header_must_name_either_a_seed_or_one_test(header: str, tmp_path: Path) -> None:
    path = tmp_path / "01-nameless.diff"
    path.write_text(f"{header}\n--- a/x\n+++ b/x\n")
    with pytest.raises(ValueError, match="header"):
        read_mutant(path)


def test_ci_runs_every_test_that_a_diff_names() -> None:
    named = {mutant.test for mutant in MUTANTS if isinstance(mutant, UnitMutant)}
    options = ["--collect-only", "-p", "no:cacheprovider", "-m", CI_MARKS]
    command = [sys.executable, "-m", "pytest", *options, *sorted(named)]
    done = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False)
    collected = {line.partition("[")[0] for line in done.stdout.splitlines()}
    assert named <= collected, done.stdout + done.stderr


@pytest.fixture
def no_plugins(monkeypatch: pytest.MonkeyPatch) -> None:
    """Let pytest start quickly for tests outside of the repository."""
    monkeypatch.setenv("PYTEST_DISABLE_PLUGIN_AUTOLOAD", "1")


@pytest.mark.usefixtures("no_plugins")
@pytest.mark.parametrize(
    "source",
    [
        pytest.param("def test_other(): assert False", id="missing"),
        pytest.param("import no_such_module\ndef test_it(): assert False", id="import"),
        pytest.param("def test_it(no_such_fixture): assert False", id="fixture"),
        pytest.param("def test_it(): os._exit(1)", id="crash"),
        pytest.param("def test_it(): pytest.skip()", id="skipped"),
        pytest.param("@pytest.mark.full\ndef test_it(): assert False", id="full"),
    ],
)
def test_a_test_that_is_not_judged_neither_passes_nor_fails(source: str, tmp_path: Path) -> None:
    path = tmp_path / "test_example.py"
    path.write_text(f"import os, pytest\n{source}\n")
    assert run_test(f"{path}::test_it", "").status == "error"


@pytest.mark.usefixtures("no_plugins")
@pytest.mark.parametrize(
    ("planted", "condition", "verdict"),
    [
        ("LIMIT = 1000", "LIMIT == 1", "caught"),
        ("LIMIT = 1000", "LIMIT > 0", "missed"),
        ("LIMIT = 1000", "LIMIT == 0", "invalid"),
        ("LIMIT = unknown", "LIMIT == 1", "missed"),
    ],
)
def test_a_catch_needs_a_test_that_passes_without_the_bug_and_fails_with_it(
    planted: str, condition: str, verdict: str, tmp_path: Path
) -> None:
    module = "services/limits.py"
    (tmp_path / "services").mkdir()
    (tmp_path / module).write_text("LIMIT = 1\n")
    test = tmp_path / "test_example.py"
    test.write_text(f"from limits import LIMIT\ndef test_it(): assert {condition}\n")
    diff = tmp_path / "01-limit.diff"
    diff.write_text(
        f"Bug: the limit is wrong.\nTest: {test}::test_it\n\n"
        f"--- a/{module}\n+++ b/{module}\n@@ -1 +1 @@\n-LIMIT = 1\n+{planted}\n"
    )
    mutant = read_mutant(diff)
    assert isinstance(mutant, UnitMutant)
    assert try_test(mutant, tmp_path).verdict == verdict


@pytest.mark.campaign
@pytest.mark.parametrize("name", QUICK)
def test_the_simulator_finds_it(name: str, tmp_path: Path) -> None:
    (mutant,) = [one for one in SIMULATED if one.name.partition("-")[2] == name]
    copy_packages(tmp_path)
    apply(mutant, tmp_path)
    with Player(python_path(tmp_path)) as player:
        violations = player.violations(mutant.schedules, mutant.seed)
    assert violations, f"seed {mutant.seed} no longer shows {name}"
