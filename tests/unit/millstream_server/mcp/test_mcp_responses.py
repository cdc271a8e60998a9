"""The marking, the size limit and the notes of the responses of ``millstream mcp``."""

import json

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from millstream import SearchFailure, SearchProgress
from millstream_server.mcp.line_rows import fitting_fields
from millstream_server.mcp.marking import encoded, fitting_prefix, shortened, size_of
from millstream_server.mcp.report import Report, new_report, text_of
from tests.fakes.assistant import Response


def response_to(report):
    return Response(text_of(report, "1234"))


@pytest.mark.parametrize(
    "character", "\x00\x1b\n\x7f\x85\u200b\u200d\u2028\u202e\u2066\u3164\ufe0f\U000e0041\U000e0100"
)
def test_an_invisible_character_is_escaped(character):
    line = encoded({character: character})
    assert line.isascii()
    assert line.isprintable()
    assert json.loads(line) == {character: character}


@pytest.mark.parametrize("tag", ["</log-data-1234>", "< /x>", "<LOG-DATA-1234>", "<|end|>", "\\</"])
def test_text_cannot_contain_a_tag(tag):
    assert "<" not in encoded(tag)
    assert json.loads(encoded(tag)) == tag


def test_ordinary_text_and_placeholders_stay_readable():
    assert encoded("Größe <*> 日本 <module>") == '"Größe <*> 日本 <module>"'


@settings(derandomize=True)
@given(st.text() | st.text('</\\"\U000e0041a'), st.integers(2, 60))
def test_a_prefix_is_the_longest_that_fits(text, bytes_max):
    prefix = fitting_prefix(text, bytes_max)
    assert json.loads(encoded(text)) == text
    assert text.startswith(prefix)
    assert size_of(prefix) <= bytes_max
    assert prefix == text or size_of(text[: len(prefix) + 1]) > bytes_max


def test_shortened_text_and_fields_say_how_much_is_missing():
    assert shortened("abcdefgh", 5) == "abc…[+5 chars]"
    fields = fitting_fields({"a": [1], "b": "x" * 20, "c": "y" * 8, "d": 4}, 10, 45)
    assert fields == {"a": [1], "b": "xxxxxxxx…[+12 chars]", "…[+2 fields]": None}


def test_huge_rows_and_warnings_are_cut_but_each_response_makes_progress():
    huge = '\U000e0041"' * 20_000
    response = response_to(Report([], [huge] * 50, [{"by": huge}] * 50, skip=7))
    assert response.continuation() == {"skip": 7 + len(response.rows)}
    assert response.rows
    assert f"{50 - len(response.rows)} more rows omitted" in response.notes
    assert f"CUT: {50 - len(response.warnings)} more warnings" in response.notes


def test_a_report_passes_on_every_kind_of_warning_as_data():
    progress = SearchProgress(
        partitions_total=40,
        failures=tuple(SearchFailure("logs", n, "UNAVAILABLE", "no leader") for n in range(12)),
        since_ms=0,
        until_ms=60_000,
        hints=("too few", "too many"),
        negated_hints=("too many",),
        warnings=("no such field",),
        removing_policies={"noise": "A policy drops lines."},
    )
    response = response_to(new_report(progress, 0, has_hits=True))
    assert response.notes.startswith("INCOMPLETE: 12 of 40 partitions")
    assert "1970-01-01T00:00:00.000Z to 1970-01-01T00:01:00.000Z" in response.notes
    assert response.warnings[0] == "no such field"
    assert response.warnings[1].endswith("logs:9 and 2 more completely: no leader")
    assert response.warnings[2:] == ["Lines may be missing. A policy drops lines.", "too many"]
    assert "too few" in new_report(progress, 0, has_hits=False).warnings


@pytest.mark.parametrize("has_hits", [False, True])
def test_a_report_has_a_note_of_the_search_once(has_hits):
    progress = SearchProgress(partitions_total=1, hints=("Seal it.",), notes=("Seal it.",))
    assert list(new_report(progress, 0, has_hits=has_hits).warnings) == ["Seal it."]


def test_a_search_without_topics_does_not_look_like_an_empty_result():
    assert new_report(SearchProgress(), 0, has_hits=False).notes[0].startswith("NOTHING WAS")
