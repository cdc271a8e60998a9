"""Suggestions for mistyped topic names and patterns."""

import pytest

from millstream_server.cli.invocation.suggestions import suggest_topic

KNOWN = ["logs.shop", "logs.payments", "metrics", "Orders"]


@pytest.mark.parametrize(
    ("typed", "meant"),
    [
        ("logs.shpo", "logs.shop"),
        ("log.payment", "logs.payments"),
        ("orders", "Orders"),
        ("shop", "logs.shop"),
        ("logs", "logs.*"),
        ("log.*", "logs.*"),
        ("lgos.*", "logs.*"),
        ("LOGS.*", "logs.*"),
        ("*.shpo", "*.shop"),
        ("*paymnets*", "*payments*"),
        ("log.[ps]*", "logs.[ps]*"),
    ],
)
def test_a_mistyped_topic_or_pattern_gets_the_nearest_one(typed: str, meant: str) -> None:
    assert suggest_topic(typed, KNOWN) == f"; did you mean {meant!r}?"


@pytest.mark.parametrize("typed", ["weather", "logs.billing", "traces.*", "[", "", "metrics"])
def test_no_topic_is_suggested_unless_a_different_one_is_similar(typed: str) -> None:
    assert suggest_topic(typed, KNOWN) == ""
    assert suggest_topic(typed, []) == ""
