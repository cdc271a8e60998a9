"""A policy of version 0.6.0 removes no further lines, and masks no fewer, until it is confirmed."""

import json

import pytest

from millstream.v1.policy_service_pb2 import Policy
from millstream_metadata.image import Image
from millstream_protocol.v1.metadata_command_pb2 import ChangeCatalog, PolicyRecord
from millstream_server.cluster.health_rules import Severity
from millstream_server.cluster.unconfirmed_policies import is_unconfirmed, policy_findings
from millstream_server.logs.fields.extraction.parsed_line import ParsedLine
from millstream_server.logs.masking.rule import MaskRule
from millstream_server.logs.patterns.signatures import signature_of
from millstream_server.policies.records import PlainRecord, rewritten_records
from millstream_server.policies.rewriting.messages import PolicyRule, TopicRules
from millstream_server.policies.risks import unconfirmed_risks
from millstream_server.search.terms.templates import template_condition
from millstream_server.search.terms.values import abbreviated
from tests.fakes.policy_workers import inline_rewriter
from tests.unit.millstream_server.logs.patterns.test_frame_folders import (
    FORMER,
    IN_VIEWS,
    raised_in,
)

EMAILS = MaskRule("p", ("email",))
# Each line with its duration in version 0.6.0, and today.
LINES = {
    b'{"user":"ann","duration_ms":900}': (900, 900),
    b'{"user":"ann","duration_ms":3}': (3, 3),
    b'{"user":"ann","response_time_ms":900,"db_took_ms":3}': (3, 900),
    b'{"user":"ann","max_took_ms":900,"request_duration_ms":3}': (900, 3),
    b'{"user":"ann","request_time":1769860805}': (1769860805000, None),
    b'{"user":"ann","event.duration":3000000,"ecs.version":"8.0"}': (None, 3),
    b'{"user":"ann","msg":"GET /a db=3ms total=900ms"}': (3, 900),
    b'{"user":"ann","response_code":200,"response_flags":"-","duration":3}': (3, 3),
}
CONDITIONS = {
    "@duration_ms>500": lambda ms: ms is not None and ms > 500,
    "@duration_ms===3 user=ann": lambda ms: ms == 3,
    "NOT @duration_ms<100": lambda ms: ms is None or ms >= 100,
    "user=bo OR @duration_ms=*": lambda ms: ms is not None,
}


async def changed_by(rule, values):
    records = [PlainRecord(None, value) for value in values]
    found = await rewritten_records(inline_rewriter(), TopicRules("t", (rule,)), records)
    return [each is None or each.value != value for each, value in zip(found, values, strict=True)]


@pytest.mark.parametrize("copies", [1, 30])
@pytest.mark.parametrize("where", CONDITIONS)
async def test_a_drop_needs_both_durations_and_a_mask_either_until_a_confirmation(where, copies):
    values = list(LINES) * copies
    results = [list(map(CONDITIONS[where], both)) for both in LINES.values()] * copies
    for share, mask, combine in ((0.0, None, all), (1.0, MaskRule("p", fields=("user",)), any)):
        old = PolicyRule("p", where, share, mask, reads_schemas=False)
        assert await changed_by(old, values) == list(map(combine, results))
        confirmed = PolicyRule("p", where, share, mask)
        assert await changed_by(confirmed, values) == [today for _, today in results]


async def test_the_former_duration_may_come_from_an_extraction():
    where = 'extract=<"limit <max_took_ms> "> @duration_ms>500'
    mask = PolicyRule("p", where, 1.0, EMAILS, reads_schemas=False)
    values = [b"limit 900 for bo@shop.org", b"limit 9 for bo@shop.org"]
    assert await changed_by(mask, values) == [True, False]


async def test_policies_with_different_extractions_have_their_own_former_durations():
    wheres = ("@duration_ms>500", 'extract=<"limit <max_took_ms> "> @duration_ms>500')
    rules = [PolicyRule(where, where, 1.0, EMAILS, reads_schemas=False) for where in wheres]
    records = [PlainRecord(None, b"limit 900 for bo@shop.org")]
    [found] = await rewritten_records(inline_rewriter(), TopicRules("t", tuple(rules)), records)
    assert b"bo@shop.org" not in found.value


@pytest.mark.parametrize("copies", [1, 30])
async def test_a_stack_trace_whose_pattern_may_have_changed_is_kept_and_masked(copies):
    java = b"java.io.IOException: bo@shop.org\n\tat shop.Cart.pay(Cart.java:7)"
    python = (
        b'Traceback (most recent call last):\n  File "a.py", line 1, in f\nKeyError: bo@shop.org'
    )
    values = [java, python, b"paid at noon by bo@shop.org"] * copies
    where = " OR ".join(
        template_condition(signature_of(ParsedLine("", None, value, ())).text, is_exact=True)
        for value in values[:3]
    )
    for is_confirmed in (False, True):
        drop = PolicyRule("p", where, 0.0, reads_schemas=is_confirmed)
        assert await changed_by(drop, values) == [is_confirmed, True, True] * copies
        mask = PolicyRule("p", f"NOT ({where})", 1.0, EMAILS, reads_schemas=is_confirmed)
        assert await changed_by(mask, values) == [not is_confirmed, False, False] * copies


@pytest.mark.parametrize("copies", [1, 30])
@pytest.mark.parametrize("is_confirmed", [False, True])
async def test_a_pattern_without_folders_affects_the_same_lines_as_before(is_confirmed, copies):
    lines = [raised_in(path) | {"user": "ann"} for path in (*IN_VIEWS, "/srv/orders/forms.py")]
    values = [json.dumps(line).encode() for line in lines] * copies
    for share, mask in ((0.0, None), (1.0, MaskRule("p", fields=("user",)))):
        for term in (f'="{FORMER}"', f'==="{FORMER}"', f'==="{abbreviated(FORMER)}"'):
            for negation, expected in (("", [True] * 3 + [False]), ("NOT ", [False] * 3 + [True])):
                where = f"{negation}@pattern{term}"
                rule = PolicyRule("p", where, share, mask, reads_schemas=is_confirmed)
                assert await changed_by(rule, values) == expected * copies
    where = '@pattern="KeyError @ post (orders/views.py)"'
    drop = PolicyRule("p", where, 0.0, reads_schemas=is_confirmed)
    assert await changed_by(drop, values) == [is_confirmed, False, False, False] * copies


@pytest.mark.parametrize(
    ("action", "risk"),
    [
        ({"where": "@duration_ms<5", "drop": {}}, "may have kept"),
        ({"where": "@duration_ms<5", "mask": {"detectors": ["email"]}}, "may have masked"),
        ({"sample": {"kept_share": 0.1}}, "64-bit trace ID"),
    ],
)
def test_an_affected_policy_can_be_confirmed_once_the_upgrade_is_complete(action, risk):
    old = PolicyRecord(policy=Policy(name="p", topics=["t"], **action), uses_own_values=True)
    catalog = Image().catalog.changed(ChangeCatalog(revision=1, policies=[old]))
    assert not is_unconfirmed(old, Image(metadata_version=16, catalog=catalog))
    image = Image(metadata_version=17, catalog=catalog)
    assert is_unconfirmed(old, image)
    [text] = unconfirmed_risks(old, image)
    assert risk in text
    [finding] = policy_findings(image)
    assert "rules of version 0.6.0" in finding.text
    # The status and the exit code of `millstream health` stay the same.
    assert (finding.severity, finding.advisory) == (Severity.OK, True)
    old.reads_schemas = True
    assert not is_unconfirmed(old, image)
