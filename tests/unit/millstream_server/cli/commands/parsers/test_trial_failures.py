"""The reason that ``parser test`` gives if no line matches."""

from types import SimpleNamespace

import pytest

from millstream_server.cli.commands.parsers.reports import failure_of

STOPPED = "The search for lines stopped after 10 seconds."


@pytest.mark.parametrize(
    ("tested", "warnings", "reason"),
    [(0, [STOPPED], "timed out"), (0, [], "no line meets"), (3, [STOPPED], "matches no line")],
)
def test_a_timeout_is_not_blamed_on_the_condition(tested, warnings, reason):
    assert reason in failure_of(SimpleNamespace(tested_lines=tested, warnings=warnings), "app=pay")
