"""Tally blocks give the cells of the line parser, and lists of fields within their errors."""

import json
from collections import Counter
from itertools import combinations
from pathlib import Path
from random import Random

import numpy as np
import pyarrow as pa
import pytest

from millstream_server.logs.columns.cells import IRREGULAR
from millstream_server.logs.fields.bulk import listed_values
from millstream_server.logs.fields.bulk.model.raw_lines import RawLines
from millstream_server.logs.fields.bulk.parsed_lines import ParsedLines
from millstream_server.logs.fields.own_values.cells import cell_of
from millstream_server.logs.fields.own_values.line_field import LineField
from millstream_server.logs.parsers.matching.parser_set import NO_PARSERS, ParserSet
from millstream_server.sealing.columns.packing import PackedNumbers
from millstream_server.sealing.columns.tallies import kept_values, slices, writer
from millstream_server.sealing.columns.tallies.layout import TALLY_BLOCK
from millstream_server.sealing.columns.tallies.reader import TallyBlock
from millstream_server.sealing.format_changes import doubtful_groups
from millstream_server.sealing.index.reader import SearchIndex
from millstream_server.sealing.worker import row_output
from millstream_server.search.results.fields import collector, pruning
from millstream_server.search.scan import screened_steps
from millstream_server.search.terms.values import abbreviated
from millstream_server.storage.model.erased_offsets import ErasedOffsets, ErasedRun
from tests.fakes import sealed_search
from tests.fakes.field_lists import calls_of, listing
from tests.fakes.odd_lines import odd_lines
from tests.fakes.other_tables import EDITS, edited_table, lines_for_edits, modules_with
from tests.fakes.parsed_lines import lines_for_parsers, random_parsers, rule
from tests.fakes.sealed_files import NOW_MS, Batches, Disk
from tests.fakes.sealed_search import ArchivedLog, SealedLog, UnsealedLog

pytestmark = pytest.mark.slow

VALUES = ["1", '"1"', "2.10", "2.1", "true", '"a"', '"A"', '""', '"é\\n"', "null", "[1,1,2]", "{}"]


@pytest.fixture(autouse=True)
def small_slices(monkeypatch):
    monkeypatch.setattr(slices, "_SERVICE_ROWS_MIN", 10)
    monkeypatch.setattr(slices, "_DIVIDED_ROWS_MIN", 20)
    monkeypatch.setattr(writer, "_SMALL_GROUP_ROWS", 0)


def varied_lines(random):
    """Return odd lines, and lines whose rare keys sometimes also occur at other places."""
    rows = list(zip(*odd_lines(random, 40), strict=True))
    kinds = [random.sample(VALUES, random.choice((1, 1, 2))) for _ in range(40)]
    for _ in range(260):
        members = ",".join(f'"k{k}":{random.choice(kinds[k])}' for k in random.sample(range(40), 2))
        other = f"k{random.randrange(12)}"
        odd = [
            f'{{"extra":{{"{other}":7}},"message":"a","event":"b"}}',
            f'{{"msg":"saw {other}=3, again","in.{other}":1}}',
            f'{{"in":[{{"{other}":5}}]}}',
        ]
        usual = [f'{{"event":"paid",{members}}}', f'{{"in":{{{members}}}}}']
        headers = [("service", random.choice((b"shop", b"mail", b"Shop")))]
        headers += [("zone", random.choice((b"1", b"true", b"\xff", None)))]
        headers += [(other, b"h")] * (random.random() < 0.01)
        rows.append((random.choice(odd if random.random() < 0.05 else usual).encode(), headers))
    random.shuffle(rows)
    return [value for value, _ in rows], [list(headers) for _, headers in rows]


def batches_of(values, headers=None):
    """The timestamps are slightly out of order."""
    deltas_ms = [row + row * 7 % 5 for row in range(len(values))]
    keys = [(None, b"k")[row % 3 == 0] for row in range(len(values))]
    return Batches().add(list(values), keys, deltas_ms, headers and list(map(list, headers)))


def encoded(lines):
    return [json.dumps(line).encode() for line in lines]


def orders(count=600):
    return encoded(
        {"service": ("shop", "mail")[row % 2], "cart": {f"key{row % 49}": row % 3}}
        for row in range(count)
    )


def block_of(raw):
    return writer.tally_block(
        ParsedLines(raw), pa.nulls(len(raw), pa.binary()), np.arange(len(raw))
    )


async def check_equal_lists(sealed, query="", **options):
    unsealed = UnsealedLog(sealed.batches)
    unsealed.parsers = sealed.parsers
    found = await listing(sealed, query, **options)
    expected = await listing(unsealed, query, **options)
    assert list(found.fields) == list(expected.fields)
    assert found == expected


@pytest.mark.parametrize("seed", range(4))
async def test_lists_equal_those_of_unsealed_lines(seed, tmp_path, monkeypatch):
    monkeypatch.setattr(writer, "_SMALL_GROUP_ROWS", (4096, 0, 0)[seed % 3])
    monkeypatch.setattr(screened_steps, "_BYTES_PER_FEW_ROWS", (1, 1024)[seed // 2 % 2])
    random = Random(seed)
    kind = (SealedLog, ArchivedLog)[seed % 2]
    sealed = kind(tmp_path, batches_of(*varied_lines(random)), group_bytes=9000)
    used = calls_of(collector.FieldCollector, "_add_tallied", monkeypatch)
    monkeypatch.setattr(
        listed_values, "_is_ordinary", lambda _: False
    )  # Parsing takes no shortcut.
    since, until = (str(NOW_MS + random.randrange(start, start + 90)) for start in (1, 200))
    for options in (
        {"top": 1000},
        {"since": since, "until": until, "provisional": True},
        {"query": "service=shop", "since": since},
        {"query": "NOT k20=*", "top": 0},
        {"fields": ["event", "@topic", "zone"], "value_contains": "R"},
    ):
        used.clear()
        await check_equal_lists(sealed, **options)
        assert used


@pytest.mark.parametrize("seed", range(4))
def test_the_cells_of_rare_fields_equal_those_of_the_line_parser(seed):
    random = Random(seed)
    parsers = random_parsers(random) if seed % 4 == 3 else NO_PARSERS
    raw = RawLines.of(*(lines_for_parsers if parsers else varied_lines)(random)).with_parsers(
        parsers
    )
    block = TallyBlock(block_of(raw), len(raw))
    rows = np.arange(len(raw))
    lines = list(map(raw.line, rows))
    checked = 0
    for tally in block.tallied(rows, None).fields:
        if cells := block.cells(tally.name):
            field = LineField(tally.name)
            for cell, line in zip(cells.at(rows), lines, strict=True):
                assert cell in (IRREGULAR, cell_of(field.read(line))), (field.name, line.value)
                checked += isinstance(cell, str)
    assert checked > 10


@pytest.mark.parametrize("seed", range(3))
async def test_omitted_values_and_dropped_fields_stay_within_the_errors(
    seed, tmp_path, monkeypatch
):
    monkeypatch.setattr(writer, "_SMALL_GROUP_ROWS", (4096, 0, 0)[seed % 3])
    monkeypatch.setattr(kept_values, "_VALUES_MAX", 12)
    monkeypatch.setattr(pruning, "FIELDS_MAX", 12)
    monkeypatch.setattr(collector, "_COUNTED_FIELDS_MAX", (20, 3000)[seed % 2])
    random = Random(seed)

    def number():
        return int(random.paretovariate(0.4))

    lines = [{"id": f"{random.choice('uU')}{number()}", f"k{number()}": "x"} for _ in range(900)]
    log = SealedLog(tmp_path, Batches().add(encoded(lines), None, [*range(900)]), group_bytes=9000)
    start = random.randrange(200)
    pairs = [(name, value.lower()) for line in lines[start:] for name, value in line.items()]
    names, values = Counter(name for name, _ in pairs), Counter(pairs)
    result = await listing(log, top=10, since=str(NOW_MS + start))
    for field in result.fields[1:]:
        assert 0 <= names.pop(field.name) - field.lines <= field.lines_error
        assert field.distinct_values <= sum(name == field.name for name, _ in values)
        for value in field.values:
            assert (
                0
                <= values.pop((field.name, value.value.lower())) - value.count
                <= value.count_error
            )
        others_max = field.values[-1].count + field.count_error
        assert all(count <= others_max for (name, _), count in values.items() if name == field.name)
    assert max(names.values()) <= result.omitted_field_lines
    assert result.fields[1].count_error > result.fields[1].values[0].count_error == 0


@pytest.mark.parametrize("options", [{"top": 11}, {"fields": ["id"]}, {"value_contains": "77"}])
async def test_a_request_that_needs_omitted_values_parses_the_lines(options, tmp_path):
    batches = batches_of(encoded({"id": row} for row in range(400)))
    await check_equal_lists(SealedLog(tmp_path, batches, group_bytes=100_000), **options)


@pytest.mark.parametrize("kind", [SealedLog, ArchivedLog])
async def test_only_the_slices_that_a_time_range_divides_are_parsed(kind, tmp_path, monkeypatch):
    log = kind(tmp_path, batches_of(orders()), group_bytes=15_000)
    parsed = calls_of(ParsedLines, "__init__", monkeypatch)
    assert (await listing(log)).total_lines == 600
    assert (await listing(log, "service=shop")).total_lines == 300
    assert not parsed
    await listing(log, since=str(NOW_MS + 131))
    assert 0 < sum(len(raw) for _, raw in parsed) < 40


@pytest.mark.parametrize("kind", [SealedLog, ArchivedLog])
async def test_a_count_by_a_rare_key_parses_no_line(kind, tmp_path, monkeypatch):
    log = kind(tmp_path, batches_of(orders()), group_bytes=15_000)
    monkeypatch.delattr("millstream_server.search.scan.selected_rows.ParsedLine")
    monkeypatch.delattr(ParsedLines, "layers")
    found = await log.search("service=shop cart.key7=*", count={"fields": ["cart.key7"]})
    assert {each.values[0]: each.count for each in found.counts} == {"0": 2, "1": 2, "2": 2}


async def test_a_small_row_group_is_parsed_only_for_the_ids_of_a_few_rows(tmp_path, monkeypatch):
    monkeypatch.setattr(writer, "_SMALL_GROUP_ROWS", 4096)
    batches = batches_of(encoded({"id": row} for row in range(400)))
    log = SealedLog(tmp_path, batches, group_bytes=100_000)
    parsed = calls_of(collector, "LineNames", monkeypatch)
    assert len((await listing(log, since=str(NOW_MS + 131))).fields[1].values) == 5
    assert not parsed
    await check_equal_lists(log, since=str(NOW_MS + 380))


async def test_sparse_fields_and_hundreds_of_values_are_counted_exactly(tmp_path):
    random = Random(1)
    lines = [{"pod": f"pod-{random.randrange(300)}"} for _ in range(1500)]
    for line in random.sample(lines, 30):
        line["err"] = f"failure-{random.randrange(20)}"
    await check_equal_lists(SealedLog(tmp_path, batches_of(encoded(lines)), group_bytes=1 << 20))


async def test_only_the_odd_lines_of_a_row_group_are_parsed(tmp_path, monkeypatch):
    monkeypatch.setattr(writer, "_NAMES_MAX", 60)
    odd = [
        {"text": "x" * 300_000, "cart": {"key7": 9}},
        {"": 1},
        {"service": "\ud800"},
        {"cart": {"key7": abbreviated("y" * 300)}},
        {f"wide{number}": 1 for number in range(100)},
    ]
    log = SealedLog(tmp_path, batches_of(orders() + encoded(odd)), group_bytes=1 << 20)
    parsed = calls_of(collector, "LineNames", monkeypatch)
    await check_equal_lists(log)
    assert len(parsed[0][0]) == len(odd)
    assert len((await log.search("cart.key7=9")).hits) == 1


@pytest.mark.parametrize("value", [b"", b"{}", None])
async def test_lines_without_fields_are_counted(value, tmp_path):
    await check_equal_lists(SealedLog(tmp_path, Batches().add([value] * 100)))


def test_any_range_of_packed_numbers_can_be_read():
    numbers = [0, 255, 254, 70_000, 3, 256]
    packed = PackedNumbers.of(np.array(numbers))
    for start, end in combinations(range(len(numbers) + 1), 2):
        assert packed.numbers(start, end).tolist() == numbers[start:end]


@pytest.mark.parametrize(
    "line",
    [b'say m="a k%d=1' + b" n=1" * 99 + b'"', b'{"msg":"a\\u001b\\u001b[0m[0mb","k%d":1}'],
    ids=["quoted pairs", "nested colours"],
)
def test_many_lines_that_must_be_read_one_by_one_get_no_block(line):
    odd = [line % row for row in range(100)]
    assert block_of(RawLines.of(orders(100) + odd[:10]))
    assert not block_of(RawLines.of(orders(100) + odd))


@pytest.mark.parametrize(
    "line_with",
    [
        lambda ids: {ids[0]: dict.fromkeys(range(len(ids)), 1)},
        lambda ids: dict.fromkeys(ids, 1),
        lambda ids: {"msg": " ".join(f"{name}=1" for name in ids)},
    ],
    ids=["nested keys", "keys", "pairs"],
)
async def test_sealing_stops_listing_a_flood_of_names(line_with, tmp_path, monkeypatch):
    lines = [line_with([f"n{row}_{key}" for key in range(200)]) for row in range(70)]
    batches = batches_of(encoded([*lines, {"path": "/cart", "duration_ms": 7}]))
    listed = calls_of(writer, "is_listable", monkeypatch)
    derived = calls_of(row_output, "derived_blocks", monkeypatch)
    log = SealedLog(tmp_path, batches, group_bytes=1 << 20)
    assert len(listed) < 10_000
    assert not derived
    assert len((await log.search("@duration_ms=7")).hits) == 1


def test_lines_with_ids_as_their_names_get_no_block():
    lines = ({f"n{row}_{key}": 1 for key in range(20)} for row in range(100))
    assert block_of(RawLines.of(encoded(lines))) == b""


async def test_lists_and_rare_cells_follow_a_new_and_a_removed_parser(tmp_path):
    values = [*orders(), b'{"till":1}', *[b"7|done"] * 3]
    batches = batches_of(values, [[]] * 601 + [[("service", b"pay")]] * 3)
    parsers = ParserSet([rule(where="service=pay", format="<till>|<message>")])
    for recorded, current, hits in ((NO_PARSERS, parsers, 4), (parsers, NO_PARSERS, 1)):
        (folder := tmp_path / str(hits)).mkdir()
        log = SealedLog(folder, batches, group_bytes=100_000, parsers=recorded)
        log.parsers = current
        await check_equal_lists(log)
        await check_equal_lists(log, "service=shop")
        assert len((await log.search("till=*")).hits) == hits


@pytest.mark.parametrize("seed", range(1))
async def test_lists_follow_a_changed_table_of_formats(seed, tmp_path, monkeypatch):
    random = Random(seed)
    [other] = modules_with(edited_table(*random.sample(list(EDITS), 6)), "sealing.worker.run")
    monkeypatch.setattr(sealed_search, "run_job", other.run_job)
    monkeypatch.setattr(doubtful_groups, "_is_broad", lambda _: False)
    batches = batches_of([*lines_for_edits(random, 20).values, *orders(100)])
    await check_equal_lists(SealedLog(tmp_path, batches, group_bytes=15_000))


def corrupt_tally_block(path):
    """The block has the names of its services without compression."""
    path.write_bytes(b"\xa4ship".join(path.read_bytes().rsplit(b"\xa4shop", 1)))


async def test_a_corrupt_block_is_ignored_and_reported(tmp_path):
    log = SealedLog(tmp_path, batches_of(orders()), group_bytes=100_000)
    [paths] = log.segments.values()
    corrupt_tally_block(Path(paths.index))
    await check_equal_lists(log)
    assert log.needs_refresh


def index_of(disk, source):
    return SearchIndex(disk.files.open(source.paths.index), disk.open(source).id)


@pytest.mark.parametrize(
    "removal", [{"start_offset": 1}, {"erased": ErasedOffsets([ErasedRun(0, 1, 1)])}]
)
def test_a_removed_line_leaves_neither_a_name_nor_a_value(removal):
    disk = Disk()
    source = disk.seal(batches_of([b'{"kim":1,"service":"kim"}', *orders()]))

    def traces(source):
        [data] = index_of(disk, source).cell_blocks(TALLY_BLOCK, [0])
        stored = TallyBlock(data, 0)._stored
        return (stored.directory.content() + stored.texts.content()).count(b"kim")

    assert (traces(source), traces(disk.rewrite(source, **removal))) == (2, 0)


async def test_a_list_has_as_many_ids_as_were_requested(tmp_path):
    lines = encoded({"order": f"order-{row}"} for row in range(1100))
    found = await listing(SealedLog(tmp_path, batches_of(lines), group_bytes=1 << 20), top=10)
    assert [len(field.values) for field in found.fields if field.name == "order"] == [10]
