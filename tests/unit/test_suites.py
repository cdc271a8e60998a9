"""The plugins that divide the tests among the suites, and that run the quick suite."""

import os
import re
import subprocess
import sys

import pytest

from tests.repository import ROOT

pytestmark = pytest.mark.slow

JOURNAL_TESTS = "tests/unit/millstream_server/shipper/journal"


def run_pytest(*arguments, **variables):
    command = [sys.executable, "-m", "pytest", "-p", "no:cacheprovider", "-rfE", *arguments]
    environment = os.environ | variables
    return subprocess.run(command, cwd=ROOT, env=environment, capture_output=True, text=True)


def collected(*arguments):
    done = run_pytest("--collect-only", *arguments)
    assert done.returncode == 0, done.stdout + done.stderr
    return {line for line in done.stdout.splitlines() if "::" in line}


@pytest.mark.full  # It collects all tests three times.
def test_each_test_of_ci_is_in_exactly_one_suite():
    quick, extended = collected("--suite", "quick"), collected("--suite", "extended")
    assert quick.isdisjoint(extended)
    assert quick | extended == collected("-m", "not full and not campaign")


def test_the_quick_suite_fails_if_a_smoke_test_is_missing():
    done = run_pytest("--collect-only", "--suite", "quick", "tests/cluster/test_round_trip.py")
    assert done.returncode == pytest.ExitCode.USAGE_ERROR
    assert "tests/cluster/test_replication.py" in done.stderr
    assert "test_round_trip.py" not in done.stderr


def test_a_bare_machine_hides_programs_and_settings_and_permits_no_skip(tmp_path):
    (tmp_path / "test_some.py").write_text(
        "import os, shutil\n"
        "from tests.programs import installed\n"
        "def test_settings(): assert 'http_proxy' not in os.environ and shutil.which('sh')\n"
        "def test_history(): installed('git')\n"
    )
    plugins = ["-p", "tests.bare_machine", "-p", "tests.progress"]
    done = run_pytest(*plugins, "-q", tmp_path, http_proxy="http://proxy.invalid")
    assert re.search(r"0:\d\d  FAILED \S*test_history\n", done.stdout)
    assert "git is not installed\nThe quick suite has only the basic programs" in done.stdout
    assert "1 failed, 1 passed" in done.stdout


@pytest.mark.parametrize(("ci", "outcome"), [("", "1 skipped"), ("true", "1 error")])
def test_a_batch_size_adds_no_error_to_a_test_whose_program_is_missing(ci, outcome, tmp_path):
    done = run_pytest(JOURNAL_TESTS, "-m", "batch_size", PATH=str(tmp_path), CI=ci)
    assert outcome in done.stdout.splitlines()[-1]
    assert (done.returncode == 0) == (not ci)
    assert "does not cross" not in done.stdout
