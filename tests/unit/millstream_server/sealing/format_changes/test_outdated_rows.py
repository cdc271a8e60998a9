"""A change of the table of formats applies to every line whose results it changes."""

import zlib
from functools import cache
from hashlib import sha256
from random import Random

import pytest
from msgspec import json, msgpack

from millstream_server.logs.columns.texts import ZEROED
from millstream_server.logs.formats.rows import Codes, JsonFormat, TextFormat
from millstream_server.sealing.format_changes import recording, starts
from millstream_server.sealing.format_changes.changes import (
    TableChange,
    changes_between,
    changes_since,
)
from millstream_server.sealing.format_changes.definition import current_table
from millstream_server.sealing.format_changes.outdated_rows import outdated_rows
from millstream_server.sealing.format_changes.starts import StartSummaries, summarize_starts
from tests.fakes.odd_lines import ACCESS_LINE, FIELDS, MISLEADING_REQUESTS, Records
from tests.fakes.other_tables import EDITS, edited_table, lines_for_edits, modules_with
from tests.suites import cases

pytestmark = pytest.mark.slow

TIME_MS = 1769860800123
# Most lines spell one of the aliases of the level, and no line need spell an implied name.
BROAD_EDITS = ("reorder aliases", "add an alias that a format implies")


def results_with(table, lines):
    """Return what the line parser with a table derives from each line."""
    fields, cells, streams = modules_with(
        table,
        "logs.fields.own_values.line_field",
        "logs.fields.own_values.cells",
        "logs.fields.loki.streams",
    )
    wanted = list(map(fields.LineField, (*FIELDS, "caller", "client")))
    results = []
    for value, headers in zip(*lines, strict=True):
        line = fields.ParsedLine("", None, value, headers)
        found = [cells.cell_of(field.read(line)) for field in wanted]
        nanos = streams.record_nanos(value, headers, TIME_MS)
        results.append(ascii((found, streams.stream_labels(line), nanos)))
    return results


@cache
def lines_and_results(seed):
    lines = lines_for_edits(Random(seed), 100)
    return lines, results_with(current_table(), lines)


@pytest.mark.sampled
@pytest.mark.parametrize("edit", EDITS)
@pytest.mark.parametrize("lines_seed", cases([0, 1], default=[0]))
def test_every_line_with_other_results_is_outdated(edit, lines_seed):
    lines, expected = lines_and_results(lines_seed)
    table = edited_table(edit)
    found = results_with(table, lines)
    differing = [row for row, results in enumerate(found) if results != expected[row]]
    assert differing
    for changes in (
        changes_between(table, current_table()),
        changes_between(current_table(), table),
    ):
        is_outdated = outdated_rows(changes, lines.raw())
        assert [lines.values[row] for row in differing if not is_outdated[row]] == []
        assert is_outdated.mean() < 0.5 or edit in BROAD_EDITS


@pytest.mark.parametrize("seed", range(5))
def test_the_starts_of_a_row_group_admit_every_pattern_that_applies_to_its_lines(seed, monkeypatch):
    random = Random(seed)
    lines = lines_for_edits(random, 100)
    changes = changes_between(edited_table(*EDITS), recording.recorded_table(b""))
    changes = [TableChange((), change.patterns) for change in changes if change.patterns]
    groups = [Records(random.sample(lines.values, size)) for size in (1, 1, 2, 3, 5, 8, 13, 40)]
    monkeypatch.setattr(starts, "_ADDED_STARTS_MAX", random.choice((1, 24)))
    summaries = StartSummaries([summarize_starts(group.parsed().layers) for group in groups])
    for change in changes:
        for group, may_match in zip(groups, summaries.may_match(change.patterns), strict=True):
            assert may_match or not outdated_rows([change], group.raw()).any()


def test_free_text_does_not_shorten_the_start_of_a_format_or_enlarge_the_summary():
    random = Random(1)
    words = ("".join(random.choices("ghijklmnop ", k=30)) for _ in range(3000))
    lines = Records([f"2026-01-31 12:00:00,123456 [main-thread] INFO {x}".encode() for x in words])
    found = msgpack.decode(zlib.decompress(summarize_starts(lines.parsed().layers)))
    assert b"0000-00-00 00:00:00,000000 [m0in-thr000]" in found
    assert len(found) < 160


def test_relaxed_patterns_accept_the_zeros_of_stored_starts():
    assert ZEROED == "0123456789abcdef"


@pytest.mark.parametrize(
    ("edit", "outdated"),
    [
        ("add a level name", b"2026-01-31 12:00:00,123 AUDIT no stock"),
        ("alter a pattern", b"2026-01-31 12:00:00,123 (7) ERROR no stock"),
        ("lift members", b'{"s":"error","c":"shop"}'),
    ],
)
def test_similar_lines_that_keep_their_results_are_not_outdated(edit, outdated):
    lines = Records([b"2026-01-31 12:00:00,123 ERROR no stock", b'{"status":"c"}', outdated])
    changes = changes_between(current_table(), edited_table(edit))
    assert outdated_rows(changes, lines.raw()).tolist() == [False, False, True]


def test_only_the_access_lines_with_pairs_are_outdated_in_a_file_of_release_0_4():
    texts = [ACCESS_LINE.format("GET /a HTTP/1.1", "c"), "paid status=200", *MISLEADING_REQUESTS]
    wrapped = [json.encode({"log": text, "stream": "stdout"}) for text in texts]
    escaped = [value.replace(b"=", rb"\u003d") for value in wrapped]
    for values in (list(map(str.encode, texts)), wrapped, escaped):
        is_outdated = outdated_rows(changes_since(b""), Records(values).raw())
        assert is_outdated.tolist() == [text in MISLEADING_REQUESTS for text in texts]


def test_the_first_table_never_changes_because_files_that_record_nothing_have_it():
    assert sha256(recording._FIRST_TABLE).hexdigest()[:16] == "8c9dd2f0c15a060e"


def test_a_recording_has_about_the_size_of_its_changes():
    table = EDITS["add a format"](recording.recorded_table(b""))
    [other] = modules_with(table, "sealing.format_changes.recording")
    assert len(other.current_recording()) < 600
    assert recording.recorded_table(other.current_recording()) == table
    assert changes_since(recording.current_recording()) == []


def test_a_table_with_an_unknown_attribute_applies_to_every_line():
    table = json.decode(json.encode(current_table()))
    table["text_formats"][0]["condition"] = "service=billing"
    assert changes_since(zlib.compress(json.encode(table))) == [TableChange()]


def test_every_attribute_of_a_format_is_in_its_definition_or_cannot_change_a_result():
    defined = {"name", "is_wrapper", "literal", "pattern", "codes", "group", "levels"}
    defined |= {"names", "numbers", "keys", "default_level", "lifted", "trace_key"}
    defined |= {"names_sender", "decoded", "quotes_request"}
    without_effect = {"title", "samples", "routine", "context"}
    attributes = {*TextFormat.__struct_fields__, *JsonFormat.__struct_fields__, *Codes._fields}
    assert attributes == defined | without_effect, "extend TableDefinition and changes_between"
