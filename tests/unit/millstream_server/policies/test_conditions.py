"""A mention never has a line removed, and a mask applies if any reading of a line matches."""

import pytest

from millstream_server.logs.fields.core_fields import interpret
from millstream_server.logs.fields.extraction.parsed_line import ParsedLine
from millstream_server.logs.fields.traces.ids import ID_NAMES
from millstream_server.logs.masking.rule import MaskRule
from millstream_server.policies.rewriting.appends import rewrite_appends
from millstream_server.policies.rewriting.messages import PolicyRule, TopicRules
from tests.fakes.kafka_batches import NOW_MS
from tests.fakes.stored_batches import records_in, stored_batch

MASK = MaskRule("p", ("email",), (), (), b"")
FAILURE = '{"path": "/healthz", "status": 503, "message": "expected status=200"}'
ACCESS = '{"remote_addr": "::1", "request": "GET /healthz HTTP/1.1", "status": 200}'
TRAEFIK = '{"DownstreamStatus":502,"RequestMethod":"GET","RequestPath":"/","level":"info"}'
QUOTED_URL = '{"level": "error", "msg": "cannot fetch /probe?path=/healthz&status=200&by=bot"}'


def unaffected(rule, texts, parsers=b"", headers=(), reads_events=False):
    """Return the lines that a policy leaves alone. Each has a key that the mask would change."""
    key = b"ann@example.org"
    batch = stored_batch(
        [(row, NOW_MS, key, text.encode(), headers) for row, text in enumerate(texts)]
    )
    rules = TopicRules("logs", (rule,), parsers, reads_events=reads_events)
    [result] = rewrite_appends(rules, [[batch]])
    records = records_in(*(result.batches or [batch]))
    return [value.decode() for _, _, own_key, value, _ in records if own_key == key]


def effects(where, text, parsers=b"", headers=(), reads_events=False):
    """Return whether a drop and a mask affect a line, which must not depend on the batch's size."""
    rules = [PolicyRule("p", where, 0.0), PolicyRule("p", where, 1.0, MASK)]
    [found] = {
        tuple(
            not unaffected(rule, [text] * count, parsers, headers, reads_events) for rule in rules
        )
        for count in (1, 60)
    }
    return found


@pytest.mark.parametrize(
    ("where", "text", "is_dropped", "is_masked"),
    [
        ("path=/healthz status=200", FAILURE, False, True),
        ("status!=200", FAILURE, False, True),
        ("path=/healthz status=200", QUOTED_URL, False, True),
        ("path=/healthz status=200", QUOTED_URL.replace("=", r"\u003d"), False, True),
        ("path===/healthz OR NOT status!=200", QUOTED_URL, False, True),
        ("status!=200", QUOTED_URL, False, False),
        ("by=bot", QUOTED_URL, True, True),
        ("path=/healthz status=200", "path=/healthz status=200 via /?status=200", True, True),
        ("status=503", FAILURE, True, True),
        ("level=info", TRAEFIK, False, True),
        ("level=inf*", TRAEFIK, False, True),
        ("level=inf*", TRAEFIK.replace("502", "200"), True, True),
        ("level=inf*", '{"level": "error", "extra": {"level": "info"}}', False, True),
        ("status=404", FAILURE, False, False),
        ("status=200", "probe gave status=200", True, True),
        ("level=debug", "GET /admin/logs?level=debug 500", False, True),
        ("NOT level>=warning", ACCESS.replace("200", "502"), False, False),
    ],
)
def test_a_drop_needs_both_readings_and_a_mask_either(where, text, is_dropped, is_masked):
    assert effects(where, text) == (is_dropped, is_masked)


@pytest.mark.parametrize(
    ("where", "text", "as_line", "as_event"),
    [
        ("env!=test", '{"message": "copied from env=test"}', False, True),
        ("level!=info", '{"severity": "info"}', False, True),
        ("level=info", '{"severity": "info"}', True, False),
        ("user=bob", '{"extra": {"user": "bob"}}', True, False),
        ("user=bob", '{"user": "bob"}', True, True),
        ("user=bob", '{"user": "ann"}', False, False),
    ],
)
def test_an_event_is_dropped_if_it_also_matches_as_a_line_and_masked_if_either_matches(
    where, text, as_line, as_event
):
    assert effects(where, text) == (as_line, as_line)
    found = effects(where, text, reads_events=True)
    assert found == (as_line and as_event, as_line or as_event)


def test_a_drop_keeps_a_successful_request_with_an_error_header():
    headers = [("level", b"error")]
    assert effects("level=info", ACCESS, headers=headers) == (False, False)
    assert effects("level=error", ACCESS, headers=headers) == (True, True)


def test_samples_and_the_display_know_the_same_names_of_ids():
    kept_ids = set()
    for name in ID_NAMES:
        texts = [f'{{"{name}": "r{number}"}}' for number in range(20)]
        kept = unaffected(PolicyRule("p", "", 0.5), texts)
        shown = [interpret(ParsedLine("", None, text.encode(), ())) for text in kept]
        kept_ids.add(frozenset(line.trace_id or line.request_id for line in shown))
    [ids] = kept_ids
    assert 3 < len(ids) < 17


@pytest.mark.parametrize("where", ["service=shop", "NOT service=shop"])
@pytest.mark.parametrize("short_lines", [0, 60])
def test_a_line_that_is_nested_too_deeply_is_masked_and_kept(where, short_lines):
    deep = '{"service":"shop","a":' + "[" * 200_000 + "]" * 200_000 + "}"
    texts = [*["{}"] * short_lines, deep]
    assert deep in unaffected(PolicyRule("p", where, 0.0), texts)
    assert deep in unaffected(PolicyRule("p", where, 0.0, reads_schemas=False), texts)
    assert deep not in unaffected(PolicyRule("p", where, 1.0, MASK), texts)
