"""The reasons to ask a user before a policy removes lines."""

import pytest

from millstream.v1 import policy_service_pb2 as pb
from millstream_protocol.v1.metadata_command_pb2 import PolicyRecord
from millstream_server.policies.definitions import normalized_regex, rule_of
from millstream_server.policies.risks import (
    definition_warnings,
    letter_case_risks,
    risks_of,
    unmasking_risks,
)

DROP = pb.Policy(where="noise", drop={})


def preview_of(*selected_lines):
    """Each topic has 100 lines."""
    topics = [
        pb.PolicyTopicCounts(topic=f"logs.{number}", tested_lines=100, selected_lines=count)
        for number, count in enumerate(selected_lines)
    ]
    return pb.TestPolicyResponse(tested_lines=100 * len(topics), topics=topics)


@pytest.mark.parametrize(
    ("policy", "selected_lines", "risks"),
    [
        (DROP, 50, []),
        (DROP, 51, ["would drop most lines of `logs.0`: 51 of 100"]),
        (pb.Policy(sample={"kept_share": 0.5}), 100, []),
        (
            pb.Policy(sample={"kept_share": 0.1}),
            60,
            ["would drop most lines of `logs.0`: about 54 of 100"],
        ),
        (pb.Policy(mask={"detectors": ["email"]}), 100, []),
    ],
)
def test_removing_more_than_half_of_a_topic_is_a_risk(policy, selected_lines, risks):
    assert list(risks_of(policy, preview_of(selected_lines, 0))) == risks


@pytest.mark.parametrize("action", [{"drop": {}}, {"sample": {"kept_share": 0.9}}])
@pytest.mark.parametrize(
    ("where", "level"),
    [
        ("level>=error", "ERROR"),
        ("level>=warn service=shop", "ERROR"),
        ("level=fatal", "CRITICAL"),
        ("level===error", "ERROR"),
        ("level=err*", "ERROR"),
        ("level in (debug, error)", "ERROR"),
        ("severity=error OR path=/health", "ERROR"),
        ("NOT level<error", "ERROR"),
        ("level!=error", "CRITICAL"),
        ("level~err", "ERROR"),
        ("level=FAT*", "CRITICAL"),
        ("level>=50", "ERROR"),
        ("level in (30, 60)", "CRITICAL"),
        ("level<50", None),
        ("level~deb", None),
        ("level=debug", None),
        ("level<error", None),
        ("path=/health", None),
        ("level=debug OR path=/health", None),
        ("NOT level>=warning", None),
        ("path=/health NOT level>=error", None),
        ("level>=warning NOT level>=error", None),
        ("(path=/health NOT level>=error) OR ping", None),
    ],
)
def test_selecting_an_error_level_is_a_risk_without_stored_errors(action, where, level):
    for preview in (preview_of(), preview_of(0)):
        risks = risks_of(pb.Policy(where=where, **action), preview)
        assert [f"the level {level}," in risk for risk in risks] == [True] * bool(level)


def test_only_the_first_emptied_topics_are_named():
    risks = list(risks_of(DROP, preview_of(*[100] * 5)))
    assert risks[3:] == ["would also drop most lines of 2 other topics"]


def test_an_unread_partition_is_a_risk():
    preview = preview_of(1)
    preview.failures.add(topic="logs.0")
    assert list(risks_of(DROP, preview)) == ["could not be tested on all lines"]


@pytest.mark.parametrize(
    ("regex", "stored"),
    [("a+\r\n\n", "a+"), ("a \n", "a "), (r"a\n", r"a\n"), ("a\\\n", "a\\\n"), (".*\n", ".*\n")],
)
def test_an_expression_loses_its_final_line_breaks_unless_it_needs_them(regex, stored):
    assert normalized_regex(regex) == stored


def test_a_stored_final_line_break_is_ignored_and_its_removal_is_no_loss():
    old = pb.Policy(mask={"regexes": ["a+\n"]})
    assert rule_of(PolicyRecord(policy=old)).mask.regexes == ("a+",)
    assert list(unmasking_risks(pb.Policy(mask={"regexes": ["a+"]}), old, [])) == []


def test_two_expressions_in_one_block_are_reported():
    [warning] = definition_warnings(pb.Policy(mask={"regexes": ["a+\nb+"]}))
    assert "several expressions as a list" in warning


@pytest.mark.parametrize("prefix", ["@key.", "@written."])
def test_a_masked_field_with_the_prefix_of_a_query_gets_a_warning(prefix):
    policy = pb.Policy(mask={"fields": [f"{prefix}user.pin", "pin"]})
    [warning] = definition_warnings(policy)
    assert warning.endswith("write `user.pin`.")


@pytest.mark.parametrize(
    ("old", "new", "risk"),
    [
        ({}, {"where": "a=1"}, "only the lines that match `a=1`"),
        ({"where": "a=1"}, {"where": "a=1 b=2"}, "only the lines that match `a=1 b=2`"),
        ({"where": "a=1"}, {"where": "a=1 "}, None),
        ({"where": "a=1"}, {}, None),
        ({}, {"mask": {"pass_binary": True}}, "binary records unmasked"),
        ({"mask": {"pass_binary": True}}, {"mask": {"pass_binary": True}}, None),
        ({"mask": {"pass_binary": True}}, {}, None),
    ],
)
def test_an_edit_that_masks_fewer_records_is_a_risk(old, new, risk):
    replaced, policy = (pb.Policy(**{"mask": {}} | each) for each in (old, new))
    assert [risk in each for each in unmasking_risks(policy, replaced, [])] == [True] * bool(risk)


@pytest.mark.parametrize(
    ("where", "is_risky"),
    [
        ("code!=ab", True),
        ("noise NOT (code=ab OR n=1)", True),
        ("code=ab NOT level>=error", False),
        ("code=ab n!=1", False),
        ("NOT code!=ab", False),
    ],
)
def test_omitting_the_prefix_of_a_migrated_drop_is_a_risk_under_a_negation(where, is_risky):
    migrated, in_file = (pb.Policy(where=each, drop={}) for each in (f"case=<any> {where}", where))
    assert len(list(letter_case_risks(in_file, migrated))) == is_risky
    assert not list(letter_case_risks(migrated, migrated))
    assert not list(letter_case_risks(in_file, in_file))
