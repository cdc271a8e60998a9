"""A sample keeps all spellings of a trace ID together, unless version 0.6.0 has stored it."""

import json
from random import Random

import pytest

from millstream_server.policies.rewriting.messages import PolicyRule
from millstream_server.policies.rewriting.sampling.positions import id_position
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


@pytest.mark.parametrize("in_columns", [False, True])
@pytest.mark.parametrize("uses_own_values", [False, True])
def test_an_unconfirmed_sample_keeps_its_former_choice(in_columns, uses_own_values):
    groups = list(spellings(20))
    rule = PolicyRule("p", "", 0.5, uses_own_values=uses_own_values, reads_schemas=False)
    texts = [text for group in groups for text in group]
    expected = {text for text in texts if id_position(text.lower().replace("-", "")) < 0.5}
    assert kept_ids(rule, groups, in_columns) == expected


@pytest.mark.parametrize("in_columns", [False, True])
@pytest.mark.parametrize("is_confirmed", [False, True])
def test_only_a_confirmed_sample_follows_a_traceparent(in_columns, is_confirmed):
    lines = [
        {"traceparent": traceparent, "request_id": f"{number + 1:x}" + "5e" * 15}
        for number, (*_, traceparent) in enumerate(spellings(15))
    ]
    ids = [line["traceparent"][3:35] if is_confirmed else line["request_id"] for line in lines]
    expected = [line for line, text in zip(lines, ids, strict=True) if id_position(text) < 0.5]
    rule = PolicyRule("p", "", 0.5, reads_schemas=is_confirmed)
    assert kept_lines(rule, lines, in_columns) == expected


@pytest.mark.parametrize("in_columns", [False, True])
@pytest.mark.parametrize("is_confirmed", [False, True])
@pytest.mark.parametrize("kind", [str, int])
def test_only_a_confirmed_sample_reads_the_id_of_datadog_as_decimal(in_columns, is_confirmed, kind):
    padded = [group[2] for group in spellings(20)]
    lines = [{"dd": {"trace_id": kind(int(text, 16))}} for text in padded]
    ids = padded if is_confirmed else [str(int(text, 16)) for text in padded]
    expected = [line for line, text in zip(lines, ids, strict=True) if id_position(text) < 0.5]
    rule = PolicyRule("p", "", 0.5, reads_schemas=is_confirmed)
    assert kept_lines(rule, lines, in_columns) == expected


def test_a_condition_compares_a_trace_id_literally():
    text = json.dumps({"trace_id": "14b60fd9ae504820".zfill(32)})
    assert effects("trace_id=14b60fd9ae504820", text) == (False, False)
    assert effects("trace_id!=14b60fd9ae504820", text) == (True, True)
