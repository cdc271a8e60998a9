"""Converts between the types of policies and their messages."""

from collections.abc import Iterable
from typing import Any

from millstream._admin.alerts.messages import build
from millstream._admin.policies.types import (
    Policy,
    PolicyExample,
    PolicyInfo,
    PolicyTopicCounts,
    PolicyTrial,
)
from millstream._errors import InvalidRequestError
from millstream.v1 import policy_service_pb2 as pb


def policy_message(policy: Policy) -> pb.Policy:
    """Raises InvalidRequestError for the mistakes that the message cannot express."""
    actions: dict[str, Any] = {}
    if policy.masks:
        actions["mask"] = build(
            pb.MaskAction,
            detectors=policy.mask,
            fields=policy.mask_fields,
            regexes=policy.mask_regexes,
            hash=policy.hash,
            pass_binary=policy.pass_binary,
        )
    if policy.drop:
        actions["drop"] = pb.DropAction()
    if policy.sample is not None:
        actions["sample"] = build(pb.SampleAction, kept_share=policy.sample)
    if len(actions) != 1:
        raise InvalidRequestError(
            f"the policy {policy.name} needs exactly one of the actions mask, drop and sample"
        )
    if policy.hash and not policy.masks:
        raise InvalidRequestError(f"the policy {policy.name} masks nothing, so it cannot hash")
    if policy.pass_binary and not policy.masks:
        raise InvalidRequestError(
            f"the policy {policy.name} masks nothing, so it cannot pass binary records"
        )
    return build(pb.Policy, name=policy.name, topics=policy.topics, where=policy.where, **actions)


def info_of(stored: pb.StoredPolicy, warnings: Iterable[str]) -> PolicyInfo:
    """Convert a stored policy. One with an action of a later release has no action."""
    message = stored.policy
    policy = Policy(
        message.name,
        message.topics,
        where=message.where,
        mask=message.mask.detectors,
        mask_fields=message.mask.fields,
        mask_regexes=message.mask.regexes,
        hash=message.mask.hash,
        pass_binary=message.mask.pass_binary,
        drop=message.HasField("drop"),
        sample=message.sample.kept_share if message.HasField("sample") else None,
    )
    return PolicyInfo(
        name=policy.name,
        policy=policy,
        affected_lines=stored.counts.lines,
        affected_bytes=stored.counts.size_bytes,
        skipped_topics=tuple(stored.skipped_topics),
        updated_by=stored.updated_by,
        updated_ms=stored.updated_ms,
        editable=stored.editable,
        warnings=tuple(warnings),
        unconfirmed=stored.unconfirmed,
        revision=stored.revision,
        recent_error_lines=stored.counts.recent_error_lines,
        risks=tuple(stored.risks),
        recent_rejected_records=stored.counts.recent_rejected_records,
        recent_passed_records=stored.counts.recent_passed_records,
    )


def trial_of(response: pb.TestPolicyResponse) -> PolicyTrial:
    """Convert the result of a test."""
    failures = (
        f"The lines of {failure.topic}-{failure.partition} are missing: {failure.message}."
        for failure in response.failures
    )
    return PolicyTrial(
        tested_lines=response.tested_lines,
        affected_lines=response.affected_lines,
        examples=tuple(map(_example_of, response.examples)),
        query=response.query,
        is_complete=not response.failures,
        warnings=(*response.warnings, *failures),
        topics={counts.topic: _topic_counts_of(counts) for counts in response.topics},
        risks=tuple(response.risks),
        binary_records=response.binary_records,
    )


def _topic_counts_of(counts: pb.PolicyTopicCounts) -> PolicyTopicCounts:
    return PolicyTopicCounts(
        counts.tested_lines, counts.selected_lines, counts.selected_error_lines
    )


def _example_of(example: pb.PolicyExample) -> PolicyExample:
    return PolicyExample(
        topic=example.topic,
        original=example.original,
        masked=example.masked if example.HasField("masked") else None,
        masked_envelope=dict(sorted(example.masked_envelope.items())),
    )
