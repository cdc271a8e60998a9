"""A sample decides line by line about the lines whose ID is a constant."""

import json
from random import Random
from string import ascii_letters, ascii_lowercase, ascii_uppercase, digits

import pytest

from millstream_server.logs.fields.extraction.parsed_line import ParsedLine
from millstream_server.logs.fields.traces.ids import normalized_id, request_id_of
from millstream_server.policies.rewriting.messages import PolicyRule
from millstream_server.policies.rewriting.records.sampling import SampledLine, line_positions
from tests.unit.millstream_server.policies.test_conditions import unaffected

HALF = PolicyRule("p", "", 0.5)
WORDS = ["no-req", "system", "startup", "NO_TRACE_ID", "NotSet", "billing-worker", "no request"]
WORDS += ["myapp", "NO_MDC", "not-in-http-request"]
OTHERS = ["-", "?", "N/A", "<nil>", "0", "-1", "0" * 32, "0x00", "%X{id}", "$request_id"]


def kept_count(rule, request_id):
    texts = [json.dumps({"request_id": request_id, "n": number}) for number in range(200)]
    return len(unaffected(rule, texts))


@pytest.mark.parametrize("constant", WORDS + OTHERS)
def test_a_sample_keeps_its_share_of_the_lines_with_a_constant(constant):
    assert 70 < kept_count(HALF, constant) < 130


@pytest.mark.parametrize("count", [10, 60])
def test_the_next_field_supplies_the_id_after_a_constant(count):
    constants = {"trace_id": "NO_TRACE", "request_id": "no-req"}
    counts = set()
    for number in range(10):
        text = json.dumps({**constants, "correlation_id": f"c{number}"})
        assert request_id_of(ParsedLine("", None, text.encode(), ())) == f"c{number}"
        counts.add(len(unaffected(HALF, [text] * count)))
    assert counts == {0, count}


@pytest.mark.parametrize(
    "alphabet", ["abcdef", ascii_lowercase, ascii_uppercase, ascii_letters + "-_", digits]
)
def test_a_random_id_is_no_constant_even_without_digits(alphabet):
    random = Random(1)
    texts = ["".join(random.choices(alphabet, k=length)) for length in (8, 12, 21, 32) * 500]
    texts += [prefix + text for text in texts for prefix in ("req_", "worker-")]
    assert all(map(normalized_id, [*texts, "1", "req-a", "req-zz", "kwptoa", "deadbeef", "job-7"]))


def test_an_unknown_constant_keeps_its_share_of_the_minutes_and_an_id_does_not_move():
    def kept(request_id, step_ms):
        line = ParsedLine("", None, json.dumps({"request_id": request_id}).encode(), ())
        return sum(line_positions([SampledLine(line, n * step_ms, n) for n in range(200)]) < 0.5)

    for constant in ("storefront", "worker-1", "celery-beat-01", "pool-2-thread-7"):
        assert 70 < kept(constant, 60_000) < 130
    assert kept("worker-1-000417", 60_000) in (0, 200)
    assert {kept("storefront", 100), kept("job-7", 60_000), kept("deadbeef", 60_000)} <= {0, 200}


def test_small_and_large_batches_agree_about_an_id_without_digits():
    for letter in "ghijklmn":
        text = json.dumps({"request_id": f"storefront{letter}"})
        assert 60 * len(unaffected(HALF, [text])) == len(unaffected(HALF, [text] * 60))
