"""A mention never has a line removed, and a policy of version 0.5.0 removes no further lines."""

import pytest
from msgspec.structs import replace

from millstream_server.logs.fields.core_fields import interpret
from millstream_server.logs.fields.extraction.parsed_line import ParsedLine
from millstream_server.logs.fields.traces.ids import ID_NAMES
from millstream_server.logs.masking.rule import MaskRule
from millstream_server.logs.parsers.definitions.rule import ParserRule
from millstream_server.logs.parsers.matching.parser_set import ParserSet
from millstream_server.policies.rewriting.appends import rewrite_appends
from millstream_server.policies.rewriting.messages import PolicyRule, TopicRules
from tests.fakes.kafka_batches import NOW_MS
from tests.fakes.stored_batches import records_in, stored_batch

MASK = MaskRule("p", ("email",), (), (), b"")
FAILURE = '{"path": "/healthz", "status": 503, "message": "expected status=200"}'
ACCESS = '{"remote_addr": "::1", "request": "GET /healthz HTTP/1.1", "status": 200}'
TRAEFIK = '{"DownstreamStatus":502,"RequestMethod":"GET","RequestPath":"/","level":"info"}'
QUOTED_URL = '{"level": "error", "msg": "cannot fetch /probe?path=/healthz&status=200&by=bot"}'
NO_BREAK = "2026-01-31 12:00:00\xa0INFO probe"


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


def effects(where, text, parsers=b"", headers=(), reads_events=False, **options):
    """Return whether a drop and a mask affect a line, which must not depend on the batch's size."""
    rules = [PolicyRule("p", where, 0.0, **options), PolicyRule("p", where, 1.0, MASK, **options)]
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


@pytest.mark.parametrize("reads_schemas", [False, True])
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
    where, text, as_line, as_event, reads_schemas
):
    assert effects(where, text, reads_schemas=reads_schemas) == (as_line, as_line)
    found = effects(where, text, reads_events=True, reads_schemas=reads_schemas)
    assert found == (as_line and as_event, as_line or as_event)


@pytest.mark.parametrize(
    ("where", "text"),
    [
        ("level=info", ACCESS),
        ("level>=warning", TRAEFIK),
        ("path=/healthz", ACCESS),
        ("level=info", NO_BREAK),
        ("time=*", '{"time_local": "31/Jan/2026:12:00:00 +0000"}'),
        ("trace_id=e5", f'{{"trace_id": "{0:032}", "traceId": "e5"}}'),
        ("level=info", '{"level": "info",}'),
        ("@duration_ms<9", '{"duration_ms": 5}'),
        ('v="a]"', r'<14>1 2026-01-31T12:00:00Z web cart - - [x v="a\]"] probe'),
    ],
)
def test_an_old_policy_keeps_and_masks_a_corrected_line_as_before(where, text):
    assert effects(where, text) == (True, True)
    assert effects(where, text, uses_own_values=False) == (False, True)
    assert effects(f"NOT ({where})", text) == (False, False)
    assert effects(f"NOT ({where})", text, uses_own_values=False) == (False, True)


@pytest.mark.parametrize(
    ("where", "text"),
    [
        ("@route=/healthz status=200 NOT level>=warning", ACCESS),
        ("probe NOT level>=warning", NO_BREAK),
        ("level=info", '{"level": "info", "msg": "5\xa0€ for [a,]"}'),
        ("user===kim", "hello user=kim, again"),
    ],
)
def test_an_old_policy_still_selects_its_usual_lines_and_no_others(where, text):
    assert effects(where, text, uses_own_values=False) == (True, True)
    assert effects(f"NOT ({where})", text, uses_own_values=False) == (False, False)


@pytest.mark.parametrize("text", ["12:00:00 WARNING low", "cart WARNI low"])
def test_an_old_policy_ignores_the_levels_that_a_parser_has_gained(text):
    groups = (("level", "level"), ("message", "message"))
    expression = r"^\S+ (?:WARNING|(?P<level>\S+)) (?P<message>.*)"
    rule = ParserRule(name="p", alternatives=((),), expression=expression, groups=groups)
    parsers = ParserSet([rule]).encoded
    assert effects("level=warning", text, parsers) == (True, True)
    for where in ("level=warning", "level!=warning"):
        assert effects(where, text, parsers, uses_own_values=False) == (False, True)


@pytest.mark.parametrize(
    ("where", "text", "headers"),
    [
        ("level=info", "probe", [("severity", b"error"), ("level", b"info")]),
        ("level=*nf*", '{"level": "audit"}', [("severity", b"info")]),
    ],
)
def test_an_old_policy_allows_for_the_former_order_of_level_headers(where, text, headers):
    assert effects(where, text, headers=headers) == (True, True)
    for query in (where, f"NOT {where}"):
        assert effects(query, text, headers=headers, uses_own_values=False) == (False, True)


@pytest.mark.parametrize("uses_own_values", [False, True])
def test_a_drop_keeps_a_successful_request_with_an_error_header(uses_own_values):
    options = {"headers": [("level", b"error")], "uses_own_values": uses_own_values}
    assert effects("level=info", ACCESS, **options) == (False, False)
    assert effects("level=error", ACCESS, **options) == (True, True)


def test_an_old_policy_takes_a_text_for_a_number_as_before():
    for where in ('v==="2.1"', 'NOT v==="2.1"'):
        assert effects(where, '{"v": "2.10"}', uses_own_values=False) == (False, True)


def test_an_old_drop_keeps_a_line_whose_route_came_from_a_mention():
    rule = PolicyRule("p", "@route=/healthz", 0.0)
    texts = ['{"path": "-", "msg": "failed path=/pay"}']
    headers = [("path", b"/healthz")]
    assert not unaffected(rule, texts, headers=headers)
    assert unaffected(replace(rule, uses_own_values=False), texts, headers=headers)


def test_samples_and_the_display_know_the_same_names_of_ids():
    kept_ids = set()
    for name in ID_NAMES:
        texts = [f'{{"{name}": "r{number}"}}' for number in range(20)]
        kept = unaffected(PolicyRule("p", "", 0.5), texts)
        shown = [interpret(ParsedLine("", None, text.encode(), ())) for text in kept]
        kept_ids.add(frozenset(line.trace_id or line.request_id for line in shown))
    [ids] = kept_ids
    assert 3 < len(ids) < 17


def test_an_old_sample_groups_lines_by_their_former_ids():
    rule = PolicyRule("p", "", 0.5)
    old = replace(rule, uses_own_values=False)
    texts = [f'{{"reqId": "r{number}", "correlation_id": "c"}}' for number in range(60)]
    assert 0 < len(unaffected(rule, texts)) < 60
    assert len(unaffected(old, texts)) in (0, 60)
    newly_readable = [f'{{"request_id": "r{number}",}}' for number in range(60)]
    assert unaffected(old, newly_readable) == newly_readable
