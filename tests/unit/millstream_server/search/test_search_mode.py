"""With ``search.mode=events``, every search reads plain records as events."""

from collections import Counter
from itertools import chain
from random import Random

import pytest

from millstream_server.logs.fields.own_values.line_field import LineField
from millstream_server.logs.parsers.matching.parser_set import ONLY_EVENTS
from millstream_server.search.language.parser import parse_query
from tests.fakes.kafka_batches import NOW_MS
from tests.fakes.odd_lines import FIELDS, Records, odd_lines, odd_query
from tests.fakes.parsed_lines import ParsedRecords, batches_of
from tests.fakes.sealed_search import SealedLog, UnsealedLog
from tests.fakes.stored_batches import stored_batch

pytestmark = pytest.mark.slow


def logs_of(records, folder):
    batches = batches_of(records)
    unsealed = UnsealedLog(batches)
    unsealed.parsers = ONLY_EVENTS
    return unsealed, SealedLog(folder, batches, parsers=ONLY_EVENTS)


@pytest.mark.parametrize("seed", range(5))
async def test_no_prefilter_index_or_column_changes_which_events_match(seed, tmp_path):
    random = Random(seed)
    parts = [odd_lines(random, 40) for _ in range(3)]
    records = Records(*(list(chain(*column)) for column in zip(*parts, strict=True)))
    lines = ParsedRecords(records, ONLY_EVENTS).lines()
    logs = logs_of(records, tmp_path)
    for _ in range(25):
        query = odd_query(random, (*FIELDS, "msg", "lvl", "message", "extra.n", "@written.level"))
        offsets = [at for at, line in enumerate(lines) if parse_query(query).matches(line)]
        for log in logs:
            hits = (await log.search(query)).hits
            assert sorted(hit.record.offset for hit in hits) == offsets, query


@pytest.mark.parametrize("copies", [1, 40])
async def test_events_are_counted_by_their_members_and_not_by_aliases(copies, tmp_path):
    values = [b'{"level":50,"lvl":"a","extra":{"n":1}}', b'{"lvl":"warn","n":2}'] * copies
    records = Records(values, [[]] * len(values))
    lines = ParsedRecords(records, ONLY_EVENTS).lines()
    for log in logs_of(records, tmp_path):
        for name in ("level", "lvl", "n", "extra.n"):
            counts = (await log.search(count={"fields": [name]})).counts
            expected = Counter(LineField(name).read(line).main_text or "" for line in lines)
            assert {each.values[0]: each.count for each in counts} == expected


async def test_the_members_of_keys_are_found_and_counted(tmp_path):
    keys = [rb'{"city":"K\u00f6nigsberg"}', rb'{"city":"Ha\u006dburg"}', b"city=Hamburg", None] * 30
    stored = [(row, NOW_MS, key, b'{"city":"Hamburg"}', []) for row, key in enumerate(keys)]
    batches = [stored_batch(stored)]
    for log in (UnsealedLog(batches), SealedLog(tmp_path, batches)):
        for first, city in enumerate(("königsberg", "hamburg")):
            hits = (await log.search(f"@key.city={city}")).hits
            assert sorted(hit.record.offset for hit in hits) == list(range(first, 120, 4))
        counts = (await log.search(count={"fields": ["@key.city"]})).counts
        found = {each.values[0]: each.count for each in counts}
        assert found == {"Königsberg": 30, "Hamburg": 30, "": 60}


@pytest.mark.parametrize("prefix", ["@key", "@written"])
async def test_a_field_of_a_line_whose_name_begins_with_a_prefix_is_still_found(prefix, tmp_path):
    values = [b'{"id":"a","%s":{"id":"b"}}' % prefix.encode(), b'{"id":"a"}'] * 40
    stored = [(row, NOW_MS, b'{"id":"a"}', value, []) for row, value in enumerate(values)]
    batches = [stored_batch(stored)]
    for log in (UnsealedLog(batches), SealedLog(tmp_path, batches)):
        hits = (await log.search(f"{prefix}.id=b")).hits
        assert sorted(hit.record.offset for hit in hits) == list(range(0, 80, 2))
        counts = (await log.search(count={"fields": [f"{prefix}.id"]})).counts
        assert {each.values[0]: each.count for each in counts} == {"a": 40, "b": 40}


@pytest.mark.parametrize("copies", [1, 40])
async def test_a_statistic_can_read_the_levels_of_logs_as_they_are_written(copies, tmp_path):
    values = [b'{"level":%d}' % level for level in (50, 30, 76)] * copies
    batches = batches_of(Records(values, [[]] * len(values)))
    for log in (UnsealedLog(batches), SealedLog(tmp_path, batches)):
        [count] = (await log.search(count={"statistics": ["avg(@written.level)"]})).counts
        assert count.statistics[0].value == 52
