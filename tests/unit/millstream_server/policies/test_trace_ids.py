"""A sample keeps all spellings of a trace ID together."""

import json
from random import Random

import pytest

from millstream_server.policies.rewriting.messages import PolicyRule
from tests.unit.millstream_server.policies.test_conditions import effects, unaffected


def spellings(count):
    random = Random(1)
    for _ in range(count):
        number = random.getrandbits(random.choice([56, 64]))
        yield [f"{number:x}", f"{number:016X}", f"{number:032x}", f"00-{number:032x}-{'1' * 16}-01"]


def kept_lines(rule, lines, in_columns):
    texts = list(map(json.dumps, lines))
    batches = [texts] if in_columns else [[text] for text in texts]
    return [json.loads(text) for batch in batches for text in unaffected(rule, batch)]


def kept_ids(rule, groups, in_columns):
    lines = [{"trace_id": text} for group in groups for text in group]
    return {line["trace_id"] for line in kept_lines(rule, lines, in_columns)}


@pytest.mark.parametrize("in_columns", [False, True])
def test_a_sample_keeps_all_spellings_of_a_trace_or_none(in_columns):
    groups = list(spellings(20))
    kept = kept_ids(PolicyRule("p", "", 0.5), groups, in_columns)
    assert {sum(text in kept for text in group) for group in groups} == {0, 4}


def kept_numbers(lines, in_columns):
    numbered = [line | {"n": number} for number, line in enumerate(lines)]
    return [line["n"] for line in kept_lines(PolicyRule("p", "", 0.5), numbered, in_columns)]


@pytest.mark.parametrize("in_columns", [False, True])
def test_a_sample_follows_a_traceparent_before_a_request_id(in_columns):
    groups = list(spellings(15))
    lines = [
        {"traceparent": group[3], "request_id": f"{number + 1:x}" + "5e" * 15}
        for number, group in enumerate(groups)
    ]
    expected = kept_numbers([{"trace_id": group[2]} for group in groups], in_columns)
    assert kept_numbers(lines, in_columns) == expected


@pytest.mark.parametrize("in_columns", [False, True])
@pytest.mark.parametrize("kind", [str, int])
def test_a_sample_reads_the_id_of_datadog_as_decimal(in_columns, kind):
    padded = [group[2] for group in spellings(20)]
    lines = [{"dd": {"trace_id": kind(int(text, 16))}} for text in padded]
    expected = kept_numbers([{"trace_id": text} for text in padded], in_columns)
    assert kept_numbers(lines, in_columns) == expected


def test_a_condition_compares_a_trace_id_literally():
    text = json.dumps({"trace_id": "14b60fd9ae504820".zfill(32)})
    assert effects("trace_id=14b60fd9ae504820", text) == (False, False)
    assert effects("trace_id!=14b60fd9ae504820", text) == (True, True)
