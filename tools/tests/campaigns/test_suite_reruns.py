"""Running the failed tests of a Kafka client's suite again."""

from pathlib import Path

from tools.kafka_suites.reruns import run_with_reruns


def run_script(*runs):
    """Return the result of a suite with the given outcomes per run, and the tests of each run."""
    asked, remaining = {}, iter(runs)

    def run(folder, only):
        asked[folder] = only
        return next(remaining)

    return run_with_reruns(run, Path("suite")), list(asked.values())


def test_a_suite_without_failures_runs_once():
    result, asked = run_script({"a": "passed", "b": "failed_as_listed"})
    assert result == {"passed": 1, "failed_as_listed": 1, "exit_code": 0}
    assert asked == [None]


def test_only_the_failed_tests_run_again_and_their_number_is_reported():
    result, asked = run_script(
        {"a": "passed", "b": "failed", "c": "failed"},
        {"b": "passed", "c": "failed"},
        {"c": "passed"},
    )
    assert result == {"passed": 3, "exit_code": 0, "failed_in_first_run": 2}
    assert asked == [None, ["b", "c"], ["c"]]


def test_a_test_that_passes_in_none_of_three_runs_fails_the_suite():
    result, _ = run_script({"a": "failed"}, {"a": "failed"}, {})
    assert result == {"failed": 1, "exit_code": 1, "failed_in_first_run": 1}
