"""Files that were sealed with other parsers give current results, with little work."""

from pathlib import Path
from random import Random

import numpy as np
import pytest
from msgspec import msgpack
from msgspec.structs import astuple

from millstream.v1.parser_service_pb2 import PARSER_SYNTAX_NGINX
from millstream_server.logs.columns.cells import IRREGULAR
from millstream_server.logs.fields.own_values.cells import cell_of
from millstream_server.logs.fields.own_values.line_field import LineField
from millstream_server.logs.parsers.matching.parser_set import NO_PARSERS, ParserSet
from millstream_server.sealing.format_changes.changes import TableChange
from millstream_server.sealing.format_changes.parser_changes import RuleChange, file_changes
from millstream_server.sealing.parquet.derived import field_columns
from millstream_server.sealing.parquet.reader import SealedFile
from millstream_server.search.scan.sealed.segment import SearchedSegment, SegmentCache
from millstream_server.storage.model.erased_offsets import ErasedOffsets, ErasedRun
from millstream_server.storage.sealed.jobs import SealedPaths, SealedSource
from millstream_server.storage.sealed.manifest import ParserRecord
from tests.fakes.odd_lines import Records
from tests.fakes.other_tables import edited_table, modules_with
from tests.fakes.parsed_lines import (
    ParsedRecords,
    batches_of,
    lines_for_parsers,
    random_parsers,
    rule,
)
from tests.fakes.sealed_files import Disk
from tests.fakes.sealed_search import SealedLog

pytestmark = pytest.mark.slow

GOLDEN = Path(__file__).parent.parent / "golden" / "parsers"
# These names are too short for the text index.
PAY = rule("pay", where="service=pay", levels={"E": "error"})
TAX = rule("tax", where="service=tax", levels={"E": "warning"})
SERVICES = Records(
    [(b"E|%d|no stock" % (number % 5)).ljust(72) for number in range(600)],
    [[("service", name)] for name in (b"pay", b"web", b"tax") for _ in range(200)],
)


def stored_cells(disk, source, parsers, name):
    index = disk.files.open(source.paths.index)
    segment = SearchedSegment(disk.open(source), index, SegmentCache(), parsers)
    table = segment.fields(range(len(segment.groups)), [name])
    return table.cells(name).at(np.arange(table.row_count))


@pytest.mark.parametrize(
    ("recorded", "current", "levels", "read_offsets"),
    [
        ([PAY], [PAY], {"ERROR": 200, "": 400}, range(0)),
        ([], [PAY], {"ERROR": 200, "": 400}, range(200)),
        ([PAY], [PAY, TAX], {"ERROR": 200, "WARNING": 200, "": 200}, range(400, 600)),
        ([PAY, TAX], [TAX], {"WARNING": 200, "": 400}, range(200)),
        ([PAY], [PAY, rule(where="service=old")], {"ERROR": 200, "": 400}, range(0)),
    ],
)
async def test_a_count_reads_only_the_row_groups_that_a_changed_parser_selects(
    recorded, current, levels, read_offsets, tmp_path, monkeypatch
):
    log = SealedLog(tmp_path, batches_of(SERVICES), group_bytes=8000, parsers=ParserSet(recorded))
    log.parsers = ParserSet(current)
    read_groups = SealedFile.read_groups

    def reading(file, numbers, names):
        for group in map(file.groups.__getitem__, numbers if {"value", "_line"} & {*names} else ()):
            assert group.first_offset in read_offsets or group.next_offset - 1 in read_offsets
        return read_groups(file, numbers, names)

    monkeypatch.setattr(SealedFile, "read_groups", reading)
    counts = (await log.search(count={"fields": ["level"]})).counts
    assert {each.values[0]: each.count for each in counts} == levels
    assert log.needs_refresh == bool(read_offsets)


def test_a_refresh_gives_the_fields_of_a_new_parser_columns_that_later_rewrites_keep():
    disk = Disk(group_bytes=8000)
    parsers = ParserSet([PAY])
    refreshed = disk.rewrite(disk.seal(batches_of(SERVICES)), parsers=parsers.encoded)
    expected = list("01234") * 40 + [None] * 400
    assert stored_cells(disk, refreshed, parsers, "invoice") == expected
    epoch = disk.rows(refreshed, ["leader_epoch"])[0]["leader_epoch"]
    erased = disk.rewrite(refreshed, erased=ErasedOffsets([ErasedRun(0, 3, epoch)]))
    assert stored_cells(disk, erased, parsers, "invoice") == expected[3:]


def test_a_new_condition_sees_a_field_that_the_recorded_parser_has_hidden():
    disk = Disk()
    records = Records([b"Jan 31 12:00:00 web pay[1]: E|1|lost"], [[]])
    whole = rule("whole", format="Jan <day> <message>")
    source = disk.seal(batches_of(records), parsers=ParserSet([whole]).encoded)
    assert stored_cells(disk, source, ParserSet([whole]), "service") == [None]
    assert stored_cells(disk, source, ParserSet([PAY, whole]), "service") == [IRREGULAR]


@pytest.mark.parametrize("seed", range(3))
def test_columns_are_current_after_a_merge_of_files_with_different_parsers(seed):
    random = Random(seed)
    records = lines_for_parsers(random)
    first = random_parsers(random)
    second = random_parsers(random, first)
    disk = Disk(group_bytes=4000)
    older, newer = disk.divided(batches_of(records), [8])
    sources = disk.rewrite(older, parsers=first.encoded), disk.rewrite(newer)
    merged = disk.rewrite(*sources, parsers=second.encoded)
    for parsers in (second, random_parsers(random, second), NO_PARSERS):
        lines = ParsedRecords(records, parsers).lines()
        for column in field_columns(disk.open(merged))[:6]:
            field = LineField(column.field)
            for cell, line in zip(
                stored_cells(disk, merged, parsers, field.name), lines, strict=True
            ):
                assert cell in (cell_of(field.read(line)), IRREGULAR), (field.name, line.value)


@pytest.mark.usefixtures("prompt_examinations", "first_parser")
def test_a_stored_file_keeps_its_columns_while_its_recorded_parsers_apply():
    disk = Disk()
    source = SealedSource(
        SealedPaths("/golden.outline", "/golden.parquet", "/golden.search"), 0, 600
    )
    for path in astuple(source.paths):
        disk.files.open(path, create=True).write(0, [(GOLDEN / path[1:]).read_bytes()])
    pay, tax = ParserSet.decode(disk.open(source).manifest.parser.rules).rules
    assert pay.levels == (("e", "error"),)
    invoices = list("01234") * 40
    for rules, last in (([pay, tax], invoices), ([pay], [IRREGULAR] * 200)):
        cells = stored_cells(disk, source, ParserSet(rules), "invoice")
        assert cells == invoices + [None] * 200 + last


def test_other_levels_of_statuses_in_the_table_change_the_parsers_of_access_lines():
    edge = rule("edge", syntax=PARSER_SYNTAX_NGINX, format="$host|$status")
    parsers = ParserSet([edge, PAY])
    recording, compiled = modules_with(
        edited_table("alter codes"),
        "sealing.format_changes.recording",
        "logs.parsers.matching.compiled_rule",
    )
    assert compiled.compiled_rule(edge).layer_of("web|502").rank == compiled.RANKS["debug"]
    record = ParserRecord(1, recording.current_recording(), parsers.encoded)
    assert file_changes(record, parsers).rules == [RuleChange(edge, is_recorded=True)]


def test_rules_of_a_later_release_make_all_rows_outdated():
    rules = [msgpack.decode(msgpack.encode(PAY)) | {"new_attribute": True}]
    record = ParserRecord(1, rules=msgpack.encode(rules))
    assert file_changes(record, NO_PARSERS).table == [TableChange()]
