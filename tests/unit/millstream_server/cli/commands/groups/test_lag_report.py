"""The table and the notes of ``group describe``."""

import io
import re

import pytest

from millstream_server.cli.commands.groups import lag_report
from millstream_server.cli.invocation.output import Output, Table

HOUR_MS = 3_600_000
ROW = {
    "topic": "orders",
    "partition": 0,
    "committedOffset": 1_234_567,
    "highWatermark": 1_234_569,
    "lag": 2,
    "possibleLag": None,
    "lagMs": HOUR_MS,
    "status": "falling_behind",
    "deletionInMs": None,
    "deletedRecords": 0,
    "memberId": "0b5e6f1c-5d0e-4f5b-9a53-0c6f3f1f7a11",
    "clientId": "billing-service",
}


@pytest.mark.parametrize(
    ("width", "owner"), [(80, []), (100, ["client"]), (140, ["member", "client"])]
)
def test_a_narrow_terminal_omits_the_owner_instead_of_wrapping(width, owner, monkeypatch):
    monkeypatch.setenv("COLUMNS", str(width))
    terminal = io.StringIO()
    terminal.isatty = lambda: True
    table = Table(lag_report.PARTITION_COLUMNS, [lag_report.with_texts(ROW)])
    Output(stdout=terminal, color=False).show(None, table)
    text = re.sub(r"\x1b\[\d*m", "", terminal.getvalue())
    header, _, row = filter(None, map(str.split, text.splitlines()))
    assert header == ["topic", "partition", "committed", "end", "lag", *owner, "waited", "status"]
    assert row[:5] == ["orders", "0", "1234567", "1234569", "2"]


@pytest.mark.parametrize(
    ("waited_h", "left_h", "notes"),
    [(1, 167, []), (19, 5, ["retention may delete unread records of orders:0 in 5h"])],
)
def test_retention_is_mentioned_only_near_the_deletion(waited_h, left_h, notes):
    row = ROW | {"lagMs": waited_h * HOUR_MS, "deletionInMs": left_h * HOUR_MS}
    assert list(lag_report.explanations({"groupId": "billing", "offsets": [row]})) == notes


@pytest.mark.parametrize(("lag_ms", "text"), [(0, None), (1, "1s"), (1718, "2s")])
def test_a_sampled_wait_is_shown_in_whole_seconds(lag_ms, text):
    assert lag_report.with_texts({**ROW, "lagMs": lag_ms})["waitedText"] == text
