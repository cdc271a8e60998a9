"""Validates and then makes the changes to topics for ``millstream cluster apply``."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Any

from millstream import Admin, MillstreamError, TopicInfo
from millstream_metadata.decisions.decision import ClusterDefaults
from millstream_server.cli.admin import gateway
from millstream_server.cli.admin.documents import document
from millstream_server.cli.admin.retention_estimates import Effects, effects_of, effects_of_creation
from millstream_server.cli.commands.declarative.declaration import DeclaredTopic
from millstream_server.cli.commands.topics.config import (
    announce_risks,
    note_change,
    note_ineffective,
)
from millstream_server.cli.invocation.failures import CommandError, exit_code_of
from millstream_server.cli.invocation.invocation import Invocation
from millstream_server.cluster.health_rules import nodes_are

# The default replication factor of a cluster that has enough brokers.
_FULL_FACTOR = 3


class MissingBrokersError(CommandError):
    """A new topic would get too few replicas, because some nodes have not started yet."""


@dataclass(frozen=True)
class TopicChange:
    """A validated declaration, with its effects on the stored records."""

    declared: DeclaredTopic
    existing: TopicInfo | None
    effects: Effects


def plan_topics(admin: Admin, topics: Sequence[DeclaredTopic]) -> list[TopicChange]:
    """Validate all topics, and change nothing. Raises CommandError and MillstreamError."""
    counts = {topic.name: len(topic.partitions) for topic in admin.list_topics()}
    names = {topic.name for topic in topics} & counts.keys()
    found = {topic.name: topic for topic in admin.describe_topics(names)}
    conflicts = [
        text
        for topic in topics
        if topic.name in found
        for text in topic.conflicts(found[topic.name])
    ]
    if conflicts:
        raise CommandError("; ".join(conflicts))
    changes = []
    for topic in topics:
        try:
            changes.append(_plan(admin, topic, found.get(topic.name)))
        except MillstreamError as error:
            message = f"topic {topic.name}: {error.message}"
            if error.code == "INVALID_REPLICATION_FACTOR":
                raise MissingBrokersError(message, exit_code_of(error)) from error
            if error.code.startswith("INVALID_"):
                raise CommandError(message, exit_code_of(error)) from error
            raise
    _check_partition_total(topics, counts)
    return changes


def _check_partition_total(topics: Sequence[DeclaredTopic], counts: Mapping[str, int]) -> None:
    """Raise CommandError if the topics fit into the cluster only one at a time. A topic without a
    declared count has at least one partition."""
    wanted = {topic.name: topic.partitions or counts.get(topic.name, 1) for topic in topics}
    total, most = sum({**counts, **wanted}.values()), ClusterDefaults().partition_count_max
    if total > max(most, sum(counts.values())):
        raise CommandError(f"the cluster would have {total} partitions, but {most} is the limit")


def _plan(admin: Admin, topic: DeclaredTopic, existing: TopicInfo | None) -> TopicChange:
    if existing is None:
        factor = _factor(_create(admin, topic, validate_only=True))
        if _is_reduced(topic, factor) and (node_ids := _awaited_node_ids(admin, factor)):
            raise MissingBrokersError(
                f"topic {topic.name} would get the replication factor {factor}, because "
                f"{nodes_are(node_ids, 'node')} not running: start all nodes, or declare a "
                "replicationFactor"
            )
        return TopicChange(topic, None, effects_of_creation(topic.settings))
    if settings := topic.missing_settings(existing):
        gateway.alter_configs(admin, topic.name, settings, [], validate_only=True)
    if topic.partitions > len(existing.partitions):
        admin.create_partitions({topic.name: topic.partitions}, validate_only=True)
    # With their units, so that a small value such as 30s is not taken for a mistake.
    as_written = {key: topic.settings[key] for key in settings}
    return TopicChange(topic, existing, effects_of(admin, topic.name, as_written))


def _awaited_node_ids(admin: Admin, factor: int) -> list[int]:
    """Return the voters that will probably raise the default replication factor when they start.
    The roles of such a voter are unknown, so it counts as a broker if another voter is a broker."""
    try:
        broker_ids = {node.node_id for node in admin.describe_cluster().nodes if node.is_broker}
        voters = admin.describe_quorum().nodes
    except MillstreamError as error:
        if error.retriable:
            raise
        return []  # The caller may only have access to topics. It still gets the warning.
    if factor < len(broker_ids) or broker_ids.isdisjoint(voter.node_id for voter in voters):
        return []
    return sorted({voter.node_id for voter in voters if not voter.connected} - broker_ids)


def topic_risks(invocation: Invocation, changes: Sequence[TopicChange]) -> list[str]:
    """Return the lines of ``announce_risks`` for all topics."""
    return [
        risk
        for change in changes
        for risk in announce_risks(invocation, change.declared.name, change.effects)
    ]


def apply_topics(invocation: Invocation, admin: Admin, changes: Sequence[TopicChange]) -> None:
    """Make and report the changes."""
    for change in changes:
        if change.existing is None:
            _add(invocation, admin, change.declared)
        else:
            _update(invocation, admin, change.declared, change.existing, change.effects)


def _add(invocation: Invocation, admin: Admin, topic: DeclaredTopic) -> None:
    created = _create(admin, topic, validate_only=invocation.dry_run)
    invocation.output.note(f"{topic.name} {'could be ' * invocation.dry_run}created")
    if _is_reduced(topic, factor := _factor(created)):
        invocation.output.note(
            f"warning: {topic.name} gets the replication factor {factor}, the cluster's current "
            "default: if more brokers join, run `millstream cluster replicate`"
        )
    note_ineffective(invocation, admin, created, topic.missing_settings(None))


def _update(
    invocation: Invocation,
    admin: Admin,
    topic: DeclaredTopic,
    existing: TopicInfo,
    effects: Effects,
) -> None:
    name = topic.name
    if settings := topic.missing_settings(existing):
        gateway.alter_configs(admin, name, settings, [], validate_only=invocation.dry_run)
        note_change(invocation, name, settings, effects)
        note_ineffective(invocation, admin, document(existing), settings)
    if topic.partitions > len(existing.partitions):
        admin.create_partitions({name: topic.partitions}, validate_only=invocation.dry_run)
        verb = "could have" if invocation.dry_run else "now has"
        invocation.output.note(f"{name} {verb} {topic.partitions} partitions")
    elif not settings:
        invocation.output.note(f"{name} is up to date")


def _create(admin: Admin, topic: DeclaredTopic, *, validate_only: bool) -> dict[str, Any]:
    counts, settings = (topic.partitions, topic.replication_factor), topic.missing_settings(None)
    return gateway.create_topic(admin, topic.name, *counts, settings, validate_only=validate_only)


def _factor(created: Mapping[str, Any]) -> int:
    return len(created["partitions"][0]["replicaIds"])


def _is_reduced(topic: DeclaredTopic, factor: int) -> bool:
    return not topic.replication_factor and factor < _FULL_FACTOR
