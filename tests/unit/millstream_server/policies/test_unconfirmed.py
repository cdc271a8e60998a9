"""Until it is confirmed, a policy whose meaning has changed removes nothing, and masks no less."""

import json
from itertools import product
from random import Random

import pytest

from millstream.v1.policy_service_pb2 import Policy
from millstream_metadata.image import Image
from millstream_metadata.metadata_version import LATEST_VERSION
from millstream_protocol.v1.metadata_command_pb2 import ChangeCatalog, PolicyRecord
from millstream_server.cluster.health_rules import Severity
from millstream_server.policies.definitions import rule_of
from millstream_server.policies.rewriting.messages import PolicyRule
from millstream_server.policies.unconfirmed import (
    edited_record,
    follows_renames,
    is_paused,
    is_unconfirmed,
    new_record,
    unconfirmed_findings,
    unconfirmed_risks,
)
from tests.fakes.events import Events, order
from tests.unit.millstream_server.logs.patterns.test_frame_folders import (
    FORMER,
    IN_VIEWS,
    raised_in,
)
from tests.unit.millstream_server.policies.test_conditions import ACCESS, effects, unaffected
from tests.unit.millstream_server.policies.test_conditions_with_schemas import CUSTOMERS, stored

DROP = {"drop": {}}
SAMPLE = {"sample": {"kept_share": 0.1}}
MASK = {"mask": {"detectors": ["email"]}}
CHANGED_TERMS = [
    "@duration_ms>500",
    '@pattern="cache warmed"',
    '@pattern==="cache warmed"',
    "@key.id=7",
    "@written.id=7",
]


def stored_by(version, where, action):
    policy = Policy(name="p", topics=["t"], where=where, **action)
    return PolicyRecord(
        policy=policy, uses_own_values=version > "0.5", reads_schemas=version > "0.6"
    )


def image_with(*records, has_schemas=False):
    events = Events()
    if has_schemas:
        events.orders()
    catalog = Image().catalog.changed(ChangeCatalog(revision=1, policies=records))
    return Image(metadata_version=17, catalog=catalog, schemas=events.registry)


def masked(version, where, texts):
    """Return whether a mask applies to each line, which must not depend on the batch's size."""
    rule = rule_of(stored_by(version, where, MASK))
    spared = unaffected(rule, texts)
    assert unaffected(rule, texts * 30) == spared * 30
    return [text not in spared for text in texts]


@pytest.mark.parametrize(
    ("version", "where", "action", "without_schemas", "with_schemas"),
    [
        ("0.5", "", DROP, None, None),
        ("0.5", "noise", DROP, "corrected fields", "corrected fields"),
        ("0.5", "", SAMPLE, "corrected fields", "corrected fields"),
        ("0.5", "", MASK, None, "predates schemas"),
        ("0.5", "NOT level=info", MASK, "corrected fields", "corrected fields"),
        ("0.6", "", DROP, None, None),
        ("0.6", "status=test", DROP, None, "predates schemas"),
        ("0.6", "bo@key.example", DROP, None, "predates schemas"),
        ("0.6", "@duration_ms<5", DROP, "@duration_ms", "@duration_ms"),
        ("0.6", "NOT @key.id=7", DROP, "@key", "@key"),
        ("0.6", "", SAMPLE, "trace IDs", "trace IDs"),
        ("0.6", "service=pay", MASK, None, "predates schemas"),
        ("0.6", "@pattern=paid", MASK, "@pattern", "@pattern"),
        ("0.7", "@duration_ms<5", DROP, None, None),
        ("0.7", "", SAMPLE, None, None),
        ("0.7", "@pattern=paid", MASK, None, None),
    ],
)
def test_only_a_policy_that_a_change_affects_needs_a_confirmation(
    version, where, action, without_schemas, with_schemas
):
    record = stored_by(version, where, action)
    for has_schemas, change in ((False, without_schemas), (True, with_schemas)):
        image = image_with(record, has_schemas=has_schemas)
        assert is_unconfirmed(record, image) == bool(change)
        assert is_paused(record, image) == (bool(change) and action is not MASK)
        risks = list(unconfirmed_risks(record, image))
        assert len(risks) == len(list(unconfirmed_findings(image))) == bool(change)
        assert all(change in risk and "policy confirm p" in risk for risk in risks)
        assert not is_unconfirmed(new_record(record.policy, b""), image)


def test_health_warns_of_paused_policies_and_of_widened_masks():
    records = [stored_by("0.5", "noise", action) for action in (DROP, SAMPLE, MASK)]
    for record, name in zip(records, "abc", strict=True):
        record.policy.name = name
    paused, widened = findings = list(unconfirmed_findings(image_with(*records)))
    assert "2 drops or samples keep every line" in paused.text
    assert "1 mask ignores any part of a condition" in widened.text
    # The status and the exit code of `millstream health` stay the same.
    assert {(each.severity, each.advisory) for each in findings} == {(Severity.WARNING, True)}


@pytest.mark.parametrize(
    ("where", "action", "stays"),
    [("noise", DROP, True), ("noise", SAMPLE, True), ("din", DROP, False), ("noise", MASK, False)],
)
def test_only_another_condition_or_kind_of_action_confirms_an_edited_policy(where, action, stays):
    old = stored_by("0.5", "noise", DROP)
    old.hash_key = b"key"
    edited = edited_record(old, Policy(name="p", topics=["other"], where=where, **action))
    assert (is_unconfirmed(edited, image_with(old)), edited.hash_key) == (stays, b"key")


def test_the_file_of_a_migrated_drop_neither_confirms_it_nor_lets_it_follow_renames():
    old = stored_by("0.5", "case=<any> code=ab", DROP)
    in_file = Policy(name="p", where="code=ab", **DROP)
    assert is_paused(edited_record(old, in_file), image_with(old))
    assert not follows_renames(in_file, old, Image(metadata_version=LATEST_VERSION))


@pytest.mark.parametrize("changed", CHANGED_TERMS)
@pytest.mark.parametrize(
    ("where", "expected"),
    [
        ("{}", [True, True]),
        ("NOT {}", [True, True]),
        ("service=pay {}", [True, False]),
        ("service=pay NOT {}", [True, False]),
        ("service=pay NOT NOT {}", [True, False]),
        ("service=pay OR {}", [True, True]),
        ("NOT (service=pay {})", [True, True]),
        ("NOT (service=pay OR {})", [False, True]),
        ("NOT (service=pay OR NOT {})", [False, True]),
        ('extract=<"by <who>;"> who=ann {}', [True, False]),
    ],
)
def test_a_mask_of_0_6_keeps_the_rest_of_its_condition(changed, where, expected):
    texts = ['{"service": "pay", "msg": "by ann;"}', '{"service": "cart", "msg": "by bo;"}']
    assert masked("0.6", where.format(changed), texts) == expected


@pytest.mark.parametrize("where", ["@duration_ms!=3", '@pattern!="paid"', "@duration_ms in (1, 2)"])
def test_a_changed_term_with_an_operator_of_its_own_is_ignored_as_a_whole(where):
    texts = [
        f'{{"service": "{name}", "msg": "paid", "duration_ms": 3}}' for name in ("pay", "cart")
    ]
    assert masked("0.7", f"service=pay {where}", texts) == [False, False]
    assert masked("0.6", f"service=pay {where}", texts) == [True, False]


def random_condition(random, depth):
    if not depth:
        return random.choice(["a=1", "b=1", "a!=1", "@duration_ms>5", "@duration_ms!=9"])
    left, right = (random_condition(random, random.randrange(depth)) for _ in range(2))
    return random.choice([f"NOT {left}", f"({left} {right})", f"({left} OR {right})"])


def test_a_mask_of_0_6_covers_a_line_if_any_duration_would_meet_its_condition():
    random = Random(1)
    rows = list(product([0, 1], [0, 1], [1, 7, 9]))
    texts = [json.dumps({"a": a, "b": b, "duration_ms": ms}) for a, b, ms in rows]
    for _ in range(100):
        where = random_condition(random, 4)
        old, new = (rule_of(stored_by(version, where, MASK)) for version in ("0.6", "0.7"))
        spared_by_old, spared_by_new = unaffected(old, texts), unaffected(new, texts)
        for start in range(0, len(texts), 3):
            same_but_duration = texts[start : start + 3]
            if any(text not in spared_by_new for text in same_but_duration):
                assert not set(same_but_duration) & set(spared_by_old), where


@pytest.mark.parametrize(
    ("where", "is_masked"),
    [
        ("NOT level=info", True),
        ("status=500", True),
        ("NOT healthz", True),
        ("@topic=logs NOT level=info", True),
        ("@topic=audit level=info", False),
        ("NOT (@topic=logs OR level=info)", False),
    ],
)
def test_a_mask_of_0_5_keeps_only_its_terms_on_the_topic(where, is_masked):
    assert masked("0.5", where, [ACCESS]) == [is_masked]
    assert masked("0.6", where, [ACCESS]) == [False]


@pytest.mark.parametrize(
    ("where", "is_event_masked", "is_line_masked"),
    [
        ("status=PAID", True, True),
        ("status=NEW", True, False),
        ("NOT status=PAID", True, False),
        ("@topic=other status=PAID", False, False),
    ],
)
async def test_a_mask_that_predates_schemas_ignores_fields_only_in_records_with_a_schema(
    where, is_event_masked, is_line_masked
):
    events = Events()
    write = events.orders()
    values = [write(order(1)), b"status=PAID customer=Ann"]
    rule = PolicyRule("p", where, 1.0, CUSTOMERS, reads_schemas=False)
    assert await stored(events, rule, values) == [
        write(order(1, customer="MASKED-p")) if is_event_masked else values[0],
        b"status=PAID customer=MASKED-p" if is_line_masked else values[1],
    ]


@pytest.mark.parametrize("where", ["status=PAID", "NOT status=NEW"])
async def test_a_queued_drop_that_predates_the_first_schema_keeps_its_records(where):
    events = Events()
    values = [events.orders()(order(1)), b"status=PAID"]
    rule = PolicyRule("p", where, 0.0, reads_schemas=False)
    assert await stored(events, rule, values) == [values[0], None]


@pytest.mark.parametrize("sign", ["=", "==="])
def test_a_confirmed_pattern_without_folders_affects_the_same_lines_as_before(sign):
    for path in (*IN_VIEWS, "/srv/orders/forms.py"):
        found = effects(f'@pattern{sign}"{FORMER}"', json.dumps(raised_in(path)))
        assert found == (path in IN_VIEWS,) * 2
