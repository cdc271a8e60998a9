"""The shortcuts for a few candidates among many lines change no result, and save work."""

import json
from itertools import product
from random import Random

import numpy as np
import pytest

from millstream.record import parse_header
from millstream_server.logs.columns.buffers import binary_array
from millstream_server.logs.columns.text_column import TextColumn
from millstream_server.logs.fields.bulk import parsed_lines
from millstream_server.logs.fields.bulk.spelling.nested_names import has_spelled_path, may_have_path
from millstream_server.logs.fields.bulk.spelling.texts import SpelledTexts
from millstream_server.logs.fields.extraction.parsed_line import ParsedLine
from millstream_server.logs.fields.own_values.line_field import LineField
from millstream_server.logs.fields.spelling.requirements import FormatLiteral
from millstream_server.sealing.rows.decoding import decode_batch
from millstream_server.sealing.rows.from_batches import rows_from
from millstream_server.sealing.worker import row_output
from millstream_server.search import warm_up
from millstream_server.search.language.parser import parse_query
from millstream_server.search.scan import screened_steps, selected_rows
from millstream_server.search.scan.batches import payload_layout
from millstream_server.search.scan.batches import source as batch_source
from millstream_server.search.scan.batches.block import BatchBlock, BatchColumns
from millstream_server.search.scan.batches.few_records import FewRecordsBlock, records_at
from millstream_server.search.scan.block_cache import BlockMemory
from millstream_server.search.scan.prefilter import format_patterns
from millstream_server.search.warm_up import warm_up_steps
from millstream_server.storage.batches.payloads import uncompressed
from tests.fakes.escaped_lines import MUTATIONS
from tests.fakes.kafka_batches import NOW_MS
from tests.fakes.odd_lines import SAMPLE_TEXTS, odd_lines, odd_query
from tests.fakes.sealed_search import SealedLog, UnsealedLog
from tests.fakes.search_reference import random_records
from tests.fakes.stored_batches import stored_batch, stored_kafka_batch
from tests.log_formats import WRAPPERS
from tests.suites import cases


@pytest.fixture
def parsed(monkeypatch):
    """The number of lines in each call of the bulk parser."""
    sizes = []
    layer_chains = parsed_lines.LayerChains
    monkeypatch.setattr(
        parsed_lines, "LayerChains", lambda raw: sizes.append(len(raw)) or layer_chains(raw)
    )
    return sizes


def batches_of(records, size):
    return [stored_batch(records[at : at + size]) for at in range(0, len(records), size)]


def rows_of(block):
    numbers = block.offsets, block.sort_ms, block.times_ms, block.epochs
    records = map(block.record, range(block.row_count))
    return list(zip(*map(np.ndarray.tolist, numbers), records, strict=True))


@pytest.mark.parametrize("by_append", [False, True])
@pytest.mark.parametrize("kind", ["columnar", "compacted", "kafka"])
def test_copied_records_equal_the_rows_of_their_batch(kind, by_append, monkeypatch):
    random = Random(kind)
    records = random_records(random, range(7, 87, 2 if kind == "compacted" else 1))
    marks = [b"mark%03d" % number for number in range(4)]
    for index, content in enumerate(
        [(marks[0], None, []), (None, marks[1], [])]
        + [(None, b"", [("a", None), header]) for header in (("b", marks[2]), ("mark003", b""))]
    ):
        records[9 * index] = (*records[9 * index][:2], *content)
    span = range(7, 90) if kind == "compacted" else None
    batch = stored_kafka_batch(records) if kind == "kafka" else stored_batch(records, span=span)
    header = parse_header(batch)._replace(max_timestamp_ms=NOW_MS + 20)
    payload = uncompressed(batch, header)
    monkeypatch.setattr(payload_layout, "_LOCATED_BYTES_MIN", 0)
    columns = BatchColumns(rows_from([decode_batch(batch, header)], log_append_time=by_append))
    expected = rows_of(BatchBlock(columns, BlockMemory()))

    def copied(positions):
        return rows_of(
            FewRecordsBlock(records_at(memoryview(payload), header, positions, by_append=by_append))
        )

    assert copied(None) == expected
    for index, mark in enumerate(marks):
        start = payload.index(mark)
        assert copied([start]) == copied([start + len(mark) - 1]) == [expected[9 * index]]


def test_a_payload_without_its_values_is_decoded_or_rejected_like_a_whole_one(monkeypatch):
    monkeypatch.setattr(payload_layout, "_LOCATED_BYTES_MIN", 0)
    records = [(at, NOW_MS + at, b"k", b"v" * (at % 3), [("h", b"1")]) for at in range(5)]
    batch = stored_batch(records)
    header = parse_header(batch)
    payload = batch[header.payload_start :]

    def outcome(decode, *arguments):
        try:
            decoded = decode(*arguments, header)
        except ValueError:
            return None
        return decoded._replace(header=None, placeholder=None, size_bytes=0)

    assert isinstance(
        outcome(payload_layout.decode_columns, memoryview(payload)).values.data, memoryview
    )
    for at, byte in product(range(len(payload)), (0, 1, 0x22, 0x2A, 0x32, 0xFF)):
        changed = payload[:at] + bytes([byte]) + payload[at + 1 :]
        expected = outcome(decode_batch, batch[: header.payload_start] + changed)
        assert outcome(payload_layout.decode_columns, memoryview(changed)) == expected, (at, byte)


@pytest.mark.slow
@pytest.mark.parametrize("seed", cases(range(20), default=[0]))
async def test_joined_blocks_give_the_results_of_the_line_parser(seed, tmp_path, monkeypatch):
    monkeypatch.setattr(screened_steps, "_BYTES_PER_FEW_ROWS", 1)
    monkeypatch.setattr(batch_source, "_STRETCH_BYTES", 3000)
    monkeypatch.setattr(selected_rows, "HANDFUL", 8)
    random = Random(seed)
    records = []
    for values, headers in (odd_lines(random, 30) for _ in range(3)):
        for value, own in zip(values, headers, strict=True):
            key = b"k" if len(records) % 70 == 0 else None
            records.append((len(records), NOW_MS + random.randrange(50), key, value, own))
    lines = [ParsedLine("logs", *record[2:]) for record in records]
    batches = batches_of(records, 10)
    logs = UnsealedLog(batches), SealedLog(tmp_path, batches, group_bytes=3000)
    for _ in range(3):
        query = odd_query(random)
        matches = parse_query(query).matches
        expected = [offset for offset, line in enumerate(lines) if matches(line)]
        count = {"fields": ["service"], "statistics": ["sum(n)"]}
        with monkeypatch.context() as unjoined:
            unjoined.setattr(screened_steps, "_JOINED_BLOCKS_MAX", 1)
            counts = (await logs[0].search(query, count=count)).counts
        for log in logs:
            log.is_late = lambda: random.random() < 0.1
            hits = (await log.search(query, newest_first=random.random() < 0.5)).hits
            assert sorted(hit.record.offset for hit in hits) == expected, query
            assert (await log.search(query, count=count)).counts == counts, query


async def test_the_candidates_of_several_row_groups_are_parsed_together(
    tmp_path, parsed, monkeypatch
):
    monkeypatch.setattr(row_output, "tally_block", lambda *_: b"")  # It would have the rare field.
    values = [b"retry job_id=%d" % n if n % 20 == 0 else b"paid " * 40 for n in range(1200)]
    records = [(offset, NOW_MS, None, value, []) for offset, value in enumerate(values)]
    log = SealedLog(tmp_path, batches_of(records, 100), group_bytes=42_000)
    parsed.clear()
    assert len((await log.search("retry", count={"fields": ["job_id"]})).counts) == 60
    assert parsed == [60]


async def test_a_count_uses_the_lines_that_its_filter_has_parsed(parsed):
    values = [b'{"%s":%d,"n":%d}' % (b"page" if n % 5 else b"cart", n, n) for n in range(400)]
    records = [(offset, NOW_MS, None, value, []) for offset, value in enumerate(values)]
    log = UnsealedLog(batches_of(records, 100))
    assert len((await log.search("cart=*", count={"fields": ["n"]})).counts) == 80
    assert parsed == [80]


def nested_value(random, depth):
    kind = random.randrange(5) if depth else 4
    if kind < 3:
        keys = random.choices(("a", "b", "c", "a.b", "c.a", "attributes", "}"), k=kind + 1)
        colon = random.choice((":", " :\n"))
        return (
            "{" + ",".join(f'"{key}"{colon}{nested_value(random, depth - 1)}' for key in keys) + "}"
        )
    if kind == 3:
        return f"[{nested_value(random, depth - 1)}, {nested_value(random, depth - 1)}]"
    return random.choice(("1", "null", '"}"', '"b"', '"{"', '"x"', '"x"', '"x"', r'"\""'))


def may_have(field, values):
    return may_have_path(field, SpelledTexts(TextColumn.decoded(binary_array(values))))


def test_no_line_with_a_dotted_field_is_ruled_out_by_its_spelling():
    random = Random(1)
    values = []
    for _ in range(1500):
        text = random.choice(("{}", "{}", "paid {}", "a.b=1 {}")).format(nested_value(random, 3))
        text = random.choice([*MUTATIONS.values(), *[lambda _, same: same] * 40])(random, text)
        values.append(random.choice([*WRAPPERS.values(), *[str] * 10])(text).encode())
    values += map(str.encode, SAMPLE_TEXTS)
    lines = [ParsedLine("", None, value, ()) for value in values]
    names = {"a.b", "c.a.b", "a.b.c"}.union(*map(ParsedLine.names, lines[1500:]))
    for field in filter(has_spelled_path, map(LineField, sorted(names))):
        for row in np.flatnonzero(~may_have(field, values)):
            is_relevant = row >= 1500 or field.name.endswith((".b", ".c"))
            assert not (
                is_relevant
                and (
                    field.read(lines[row]).texts(with_mentions=True)
                    or field.read(lines[row]).exists(with_mentions=True)
                )
            )


@pytest.mark.parametrize("wrap", [str, lambda text: json.dumps({"log": text + "\n"})])
def test_a_key_in_another_object_does_not_make_a_line_a_candidate(wrap):
    texts = ['{"cart":{"total":"}"},"page":{"count":1}}', '{"cart":{"total":"}","count":1}}']
    values = [wrap(text).encode() for text in texts]
    assert may_have(LineField("cart.count"), values).tolist() == [False, True]


def test_re2_finds_the_same_format_patterns_as_python(monkeypatch):
    lowered = "".join(SAMPLE_TEXTS).encode().lower() + b"\xff" + bytes(range(256))
    for query in ("level>=error", "level<error"):
        [literals] = parse_query(query).required()
        for source in (each.pattern for each in literals if isinstance(each, FormatLiteral)):
            pattern = format_patterns.FormatPattern(source)
            expected = pattern.positions_in(lowered, 9999)
            with monkeypatch.context() as patch:
                patch.setattr(format_patterns, "_RE2_BYTES_MIN", 0)
                patch.setattr(format_patterns, "_RE2_BYTES_PER_MATCH", 0)
                assert pattern.positions_in(lowered, 9999) == expected, source


def test_the_warm_up_of_a_worker_runs_the_bulk_parser(parsed):
    calls_so_far = [len(parsed) for _ in warm_up_steps()]
    assert len(set(calls_so_far) - {0}) == len(list(warm_up._requests()))
