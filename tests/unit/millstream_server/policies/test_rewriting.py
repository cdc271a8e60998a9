"""A worker changes only what the policies select, and keeps offsets and sequence numbers."""

import json
from random import Random
from uuid import UUID

import pytest
from msgspec import msgpack

from millstream.record import parse_header
from millstream_server.logs.masking.replacements import replacement_of
from millstream_server.logs.masking.rule import MaskRule
from millstream_server.policies.rewriting import appends, worker
from millstream_server.policies.rewriting.messages import (
    PolicyRule,
    RewriteOutcome,
    RewriteRequest,
    RewriteResult,
    RewriteTask,
    RuleCount,
    TopicRules,
)
from millstream_server.schemas.decoding.registry import KnownSchemas
from millstream_server.storage.batches.compacted_batches import PAYLOAD_BYTES_MAX
from tests.fakes.kafka_batches import NOW_MS
from tests.fakes.stored_batches import FORMATS, records_in, stored_batch, stored_kafka_batch

ADDRESS = b"ann@example.org"
EMAIL = PolicyRule("pii", "", 1.0, MaskRule("pii", ("email",), (), (), b""))
HEALTH = PolicyRule("health", "path=/healthz status=200", 0.0)
HEALTHY = b'{"path": "/healthz", "status": 200}'


@pytest.fixture(params=["list", "columns"])
def _both_forms(request, monkeypatch):
    if request.param == "columns":
        monkeypatch.setattr(appends, "_LISTED_RECORDS_MAX", 0)


def results_of(rules, *appended):
    requests = [RewriteRequest(TopicRules("logs", tuple(rules)), batches) for batches in appended]
    outcome = worker.run_task(KnownSchemas(), msgpack.encode(RewriteTask(requests)))
    return msgpack.decode(outcome, type=RewriteOutcome).results


def lines(*values):
    return [(index, NOW_MS + index, None, value, []) for index, value in enumerate(values)]


def stored(rules, *values):
    [result] = results_of(rules, [stored_batch(lines(*values))])
    assert not result.problem
    if result.batches is None:
        return list(values)
    return [value for _, _, _, value, _ in records_in(*result.batches)]


def identity(batch):
    header = parse_header(batch)
    return header.producer_id, header.base_sequence, header.next_offset - header.base_offset


@pytest.mark.parametrize("build", FORMATS)
@pytest.mark.parametrize("codec", [0, 1])
@pytest.mark.usefixtures("_both_forms")
def test_a_removed_record_leaves_a_gap_and_a_mask_covers_every_part(build, codec):
    records = lines(HEALTHY, b"first", HEALTHY, b"mail to " + ADDRESS, None, HEALTHY)
    records[1] = (1, NOW_MS + 1, ADDRESS, b"first", [("to", ADDRESS), ("empty", None)])
    batch = build(records, producer_id=7, sequence=40, codec=codec)
    [result] = results_of([HEALTH, EMAIL], [batch])
    [rewritten] = result.batches
    assert identity(rewritten) == identity(batch)
    assert records_in(rewritten) == [
        (1, NOW_MS + 1, b"MASKED-pii", b"first", [("to", b"MASKED-pii"), ("empty", None)]),
        (3, NOW_MS + 3, None, b"mail to MASKED-pii", []),
        (4, NOW_MS + 4, None, None, []),
    ]
    assert result.counts == (RuleCount("health", 3, 3 * len(HEALTHY)), RuleCount("pii", 2, 28))


@pytest.mark.parametrize("build", FORMATS)
@pytest.mark.usefixtures("_both_forms")
def test_a_batch_without_remaining_records_keeps_its_offsets_and_sequence_numbers(build):
    batch = build(lines(HEALTHY, HEALTHY), producer_id=7, sequence=40)
    [result] = results_of([HEALTH], [batch])
    [empty] = result.batches
    assert identity(empty) == identity(batch)
    assert not records_in(empty)


@pytest.mark.parametrize("build", FORMATS)
def test_a_batch_that_no_policy_matches_keeps_its_bytes(build):
    harmless, secret = build(lines(b"nothing")), build(lines(ADDRESS))
    alone, mixed = results_of([HEALTH, EMAIL], [harmless], [harmless, secret, harmless])
    assert alone == RewriteResult()
    assert mixed.batches[::2] == [harmless, harmless]
    assert ADDRESS not in mixed.batches[1]


def test_appends_get_the_same_results_together_and_alone():
    random = Random(1)
    values = [HEALTHY, ADDRESS, b"plain", b"", None, b"\xff to " + ADDRESS]
    appended = [
        [
            random.choice(FORMATS)(lines(*random.choices(values, k=random.randint(1, 4))))
            for _ in range(random.randint(1, 3))
        ]
        for _ in range(30)
    ]

    def contents(result):
        return result.counts, [
            (identity(batch), [record[1:] for record in records_in(batch)])
            for batch in result.batches or ()
        ]

    together = results_of([HEALTH, EMAIL], *appended)
    alone = [results_of([HEALTH, EMAIL], batches)[0] for batches in appended]
    assert list(map(contents, together)) == list(map(contents, alone))


@pytest.mark.usefixtures("_both_forms")
def test_a_condition_tests_the_line_as_it_was_sent_and_limits_a_mask():
    first = PolicyRule("a", "service=shop", 1.0, MaskRule("a", ("email",), (), (), b""))
    second = PolicyRule("b", ADDRESS.decode(), 1.0, MaskRule("b", (), ("pin",), (), b""))
    values = [b"service=shop pin=12 to=" + ADDRESS, b"service=mail to=" + ADDRESS, b"pin=12 a=b"]
    assert stored([first, second], *values) == [
        b"service=shop pin=MASKED-b to=MASKED-a",
        *values[1:],
    ]


def test_the_pieces_from_a_sender_are_masked_even_if_the_condition_is_met_in_another():
    rule = PolicyRule("pii", "service=shop", 1.0, EMAIL.mask)
    headers = [[("split_line", b"0123456789abcdef")], [("split_line", b"0000456789abcdef")], []]
    records = [(index, NOW_MS, None, ADDRESS, own) for index, own in enumerate(headers)]
    [result] = results_of([rule], [stored_batch(records)])
    values = [value for _, _, _, value, _ in records_in(*result.batches)]
    assert values == [b"MASKED-pii", b"MASKED-pii", ADDRESS]


def test_a_mask_with_a_hash_wins_over_another_mask():
    users = PolicyRule("users", "", 1.0, MaskRule("users", (), ("user",), (), b"key"))
    [masked] = stored([EMAIL, users], b"user=%s to=%s" % (ADDRESS, ADDRESS))
    assert masked.decode() == f"user={replacement_of(users.mask, ADDRESS.decode())} to=MASKED-pii"


@pytest.mark.usefixtures("_both_forms")
def test_kafka_records_with_distant_timestamps_keep_them():
    records = [
        (0, 5, None, ADDRESS, []),
        (1, NOW_MS, None, HEALTHY, []),
        (2, NOW_MS, None, b"", []),
    ]
    [result] = results_of([HEALTH, EMAIL], [stored_kafka_batch(records)])
    assert records_in(*result.batches) == [(0, 5, None, b"MASKED-pii", []), records[2]]


@pytest.mark.slow
def test_replacements_that_do_not_fit_into_a_batch_are_shortened():
    name = "n" * 60
    rule = PolicyRule(name, "", 1.0, MaskRule(name, ("email",), (), (), b""))
    value = b"a@b.org " * 4096
    count = PAYLOAD_BYTES_MAX // len(value) // 7
    values = stored([rule], *[value] * count)
    assert len(values) == count
    assert not any(b"@" in one for one in values)


def test_a_sample_keeps_its_share_of_identical_lines():
    kept = stored([PolicyRule("few", "path=/healthz", 0.1)], *[HEALTHY] * 5000, b"other")
    assert 400 < kept.count(HEALTHY) < 600
    assert kept[-1] == b"other"


@pytest.mark.parametrize("placeholder", ["-", "None", "N/A", "0", "<nil>", str(UUID(int=0))])
def test_lines_with_a_placeholder_for_their_id_are_sampled_independently(placeholder):
    line = json.dumps({"request_id": placeholder}).encode()
    assert 60 < len(stored([PolicyRule("few", "", 0.1)], *[line] * 1000)) < 140


def test_a_sample_keeps_or_drops_all_lines_of_a_trace_in_any_format():
    random = Random(2)
    traces = [random.randbytes(16).hex() for _ in range(400)]

    def kept_traces(share, write):
        text = b" ".join(stored([PolicyRule("few", "", share)], *map(write, traces))).decode()
        return {trace for trace in traces if trace in text.lower()}

    kept = kept_traces(0.25, lambda trace: json.dumps({"traceId": trace}).encode())
    assert 70 < len(kept) < 130
    assert kept == kept_traces(0.25, lambda trace: f"a=b trace_id={trace.upper()}".encode())
    assert kept == kept_traces(0.25, lambda trace: f"level=info request_id={trace}".encode())
    assert kept < kept_traces(0.5, lambda trace: f"a=b trace_id={trace}".encode())


@pytest.mark.usefixtures("_both_forms")
def test_a_failure_rejects_only_its_own_append_and_does_not_quote_it(monkeypatch):
    decide_rows = appends.decide_rows

    def failing(rules, records, *others):
        if len(ADDRESS) in records.value_sizes():
            raise ValueError(ADDRESS)
        return decide_rows(rules, records, *others)

    monkeypatch.setattr(appends, "decide_rows", failing)
    good, bad = results_of([HEALTH], [stored_batch(lines(HEALTHY))], [stored_batch(lines(ADDRESS))])
    assert good.counts
    assert bad.problem.startswith("ValueError at ")
    assert "example" not in bad.problem
    assert (bad.batches, bad.is_invalid) == (None, False)


def test_a_mask_of_the_message_covers_malformed_json_within_a_wrapper():
    rule = PolicyRule("p", "", 1.0, MaskRule("p", (), ("message",), (), b""))
    assert stored([rule], b'shop-1  | {"pin": 1234},') == [b"shop-1  | MASKED-p"]
