"""``millstream topic``: list, create, describe, delete, add-partitions."""

from base64 import b64decode
from collections.abc import Sequence
from functools import partial
from typing import TYPE_CHECKING, Annotated, Any

import typer

from millstream.shared.wording import counted, format_size
from millstream_metadata.topics import key_hash
from millstream_server.cli.admin import gateway
from millstream_server.cli.admin.retention_estimates import effects_of_creation
from millstream_server.cli.commands.topics import config as topic_config
from millstream_server.cli.commands.topics import tiers
from millstream_server.cli.commands.topics.deleted_records import (
    STORED,
    storage_fields,
    storage_warnings,
)
from millstream_server.cli.commands.topics.readers import read_by, readers_by_topic, warn_of_readers
from millstream_server.cli.invocation.invocation import Invocation
from millstream_server.cli.invocation.names import complete_topic
from millstream_server.cli.invocation.output import Column, Table
from millstream_server.cli.invocation.properties import parse_assignments

if TYPE_CHECKING:
    from millstream import Admin, TopicUsage

_TOPICS = Annotated[
    list[str],
    typer.Argument(metavar="TOPIC", help="The names of the topics.", autocompletion=complete_topic),
]
_SUBJECTS_NAMED = 3
_LIST_COLUMNS = (
    Column("name", "name"),
    Column("partitions", "partitionCount", right=True),
    Column("replicas", "replicationFactor", right=True),
    Column("internal", "internal", wide=True),
    Column("id", "topicId", wide=True),
    Column("configs", "configs", wide=True),
)
_TIER_COLUMNS = (
    Column("on disk", "onDisk", right=True),
    Column("archived", "archived", right=True),
    Column("upload lag", "lag", right=True),
)
_SEAM_COLUMNS = (
    Column("local start", "localStartOffset", wide=True, right=True),
    Column("archive end", "archiveEndOffset", wide=True, right=True),
)
_PARTITION_COLUMNS = (
    Column("partition", "partition", right=True),
    Column("leader", "leaderId", right=True),
    Column("epoch", "leaderEpoch", right=True),
    Column("replicas", "replicaIds"),
    Column("in sync", "inSyncReplicaIds"),
    Column("min in sync", "minInSyncReplicas", right=True),
    Column("state", "state"),
    Column("eligible", "eligibleLeaderReplicaIds", wide=True),
    Column("start offset", "logStartOffset", right=True),
    Column("end offset", "highWatermark", right=True),
    Column("partition epoch", "partitionEpoch", wide=True, right=True),
)


def list_topics(
    invocation: Invocation,
    internal: Annotated[
        bool, typer.Option("--internal", "-i", help="Include internal topics.")
    ] = False,
) -> None:
    """List the topics.

    If a topic is archived, the list also has the bytes on disk for one replica, the bytes in
    the archive, and the age of the oldest record that is not archived yet.
    """
    with invocation.admin() as admin:
        topics = gateway.list_topics(admin, include_internal=internal)
        usages = _usages_if_tiered(invocation, admin, topics)
    rows = [_summary(topic) for topic in topics]
    for topic, row in zip(topics, rows, strict=True):
        if usage := usages.get(topic["name"]):
            topic.update(tiers.topic_fields(usage))
            row.update(tiers.cells(usage))
    columns = (*_LIST_COLUMNS, *_TIER_COLUMNS) if usages else _LIST_COLUMNS
    advice = "No topics. `millstream topic create NAME` creates one."
    invocation.output.show(topics, Table(columns, rows, empty=advice))


def _usages_if_tiered(
    invocation: Invocation, admin: "Admin", topics: Sequence[dict[str, Any]]
) -> dict[str, "TopicUsage"]:
    """Return the usage of all topics if one of these is tiered. Without any leader, all brokers may
    be down, and the command must not wait for them."""
    from millstream import MillstreamError

    if not any(map(tiers.is_enabled, topics)) or not _partition_ids(topics):
        return {}
    try:
        usages = admin.describe_topic_usage().topics
    except MillstreamError as error:
        invocation.output.warn(f"the sizes in the archive are unknown: {error}")
        return {}
    return {usage.name: usage for usage in usages} if any(usage.archive for usage in usages) else {}


def _summary(topic: dict[str, Any]) -> dict[str, Any]:
    partitions = topic["partitions"]
    replicas = max((len(partition["replicaIds"]) for partition in partitions), default=0)
    return {**topic, "partitionCount": len(partitions), "replicationFactor": replicas}


def create(
    invocation: Invocation,
    topics: _TOPICS,
    partitions: Annotated[
        int,
        typer.Option(
            "-p",
            "--partitions",
            metavar="N",
            help="The number of partitions. The default is the cluster's `num.partitions`.",
            min=0,
        ),
    ] = 0,
    replicas: Annotated[
        int,
        typer.Option(
            "-r",
            "--replication-factor",
            metavar="N",
            help="The number of replicas of each partition. The default is the cluster's "
            "`default.replication.factor`.",
            min=0,
        ),
    ] = 0,
    configs: Annotated[
        list[str] | None,
        typer.Option(
            "-c",
            "--topic-config",
            metavar="KEY=VALUE",
            help="Set a topic setting, such as `retention.ms=30d`.",
        ),
    ] = None,
    if_not_exists: Annotated[
        bool, typer.Option("--if-not-exists", help="Succeed if a topic already exists.")
    ] = False,
) -> None:
    """Create topics.

    The command asks before it sets a tiny retention without a unit, such as `retention.ms=30`.
    This example creates a topic that accepts writes while two of its three replicas are in sync:

        millstream topic create orders -p 6 -r 3 -c min.insync.replicas=2
    """
    from millstream import MillstreamError

    wanted = parse_assignments(configs or (), "-c")
    effects = effects_of_creation(wanted)
    created = []
    with invocation.admin() as admin:
        for name in topics:
            create_topic = partial(gateway.create_topic, admin, name, partitions, replicas, wanted)
            try:
                if effects.missing_units:
                    create_topic(validate_only=True)  # An existing topic needs no confirmation.
                    risks = topic_config.announce_risks(invocation, name, effects)
                    if not invocation.dry_run:
                        invocation.confirm("\n".join((*risks, "Create the topic?")))
                topic = create_topic(validate_only=invocation.dry_run)
            except MillstreamError as error:
                if not if_not_exists or error.code != "TOPIC_ALREADY_EXISTS":
                    raise
                invocation.output.note(f"{name} already exists")
                continue
            created.append(topic)
            done = "could be created" if invocation.dry_run else "created"
            count = len(topic["partitions"])
            invocation.output.note(f"{name} {done}: {counted(count, 'partition')}")
            topic_config.note_ineffective(invocation, admin, topic, wanted)
    if not invocation.output.prints_tables:
        invocation.output.show(created)


def describe(invocation: Invocation, topics: _TOPICS) -> None:
    """Show the leader, replicas, ISR and offsets of each partition, and the topic's readers."""
    with invocation.admin() as admin:
        found = gateway.describe_topics(admin, topics)
        ends = gateway.log_bounds(admin, _partition_ids(found))
        # Only topics with an available leader, so that this does not wait if all brokers are down.
        report = gateway.topic_usages(admin, sorted({name for name, _ in ends}))
        usages = {usage.name: usage for usage in report.topics}
        of_tiers = {
            name: tiers.summary(admin, usage, report.archive_url) for name, usage in usages.items()
        }
        readers = readers_by_topic(invocation, admin, list(usages))
    of_readers = {name: [read_by(own)] for name, own in readers.items() if own}
    for topic in found:
        if topic["name"] in readers:
            topic["readers"] = [
                {"groupId": one.group_id, "isQueue": one.is_queue} for one in readers[topic["name"]]
            ]
        if topic["name"] in usages:
            _add_usage(topic, usages[topic["name"]])
        if "archive" in topic:
            topic["archiveUrl"] = report.archive_url
        for partition in topic["partitions"]:
            bounds = ends.get((topic["name"], partition["partition"]))
            if bounds is not None:
                partition["logStartOffset"], partition["highWatermark"] = bounds
    tables = [
        Table(
            (*_PARTITION_COLUMNS, *_SEAM_COLUMNS) if "archive" in topic else _PARTITION_COLUMNS,
            [_partition_row(partition) for partition in topic["partitions"]],
            _title(topic),
            footer=_saving(topic)
            + of_tiers.get(topic["name"], [])
            + of_readers.get(topic["name"], []),
        )
        for topic in found
    ]
    invocation.output.show(found, *tables)
    for topic in found:
        trimmed = [
            row for row in topic["partitions"] if row.get("logStartOffset") or row.get(STORED)
        ]
        for warning in storage_warnings(topic["name"], trimmed):
            invocation.output.note(warning)


def _add_usage(topic: dict[str, Any], usage: "TopicUsage") -> None:
    if usage.sealed_disk_bytes:
        topic["sealedRecordBytes"] = usage.sealed_record_bytes
        topic["sealedDiskBytes"] = usage.sealed_disk_bytes
        topic["unsealedBytes"] = max(0, usage.disk_bytes - usage.sealed_disk_bytes)
    topic.update(tiers.topic_fields(usage))
    for partition, reported in zip(topic["partitions"], usage.partitions, strict=False):
        partition.update(storage_fields(reported) | tiers.partition_fields(reported))


def _partition_row(partition: dict[str, Any]) -> dict[str, Any]:
    flags = {
        "no leader": partition["leaderId"] is None,
        "recovering": partition["recovering"],
        "under-replicated": partition["underReplicated"],
        "under min in sync": partition["underMinInSyncReplicas"],
        "moving": partition["addingReplicaIds"] or partition["removingReplicaIds"],
        "damaged": partition["damagedReplicaIds"],
    }
    return {**partition, "state": ", ".join(name for name, on in flags.items() if on) or "ok"}


def _title(topic: dict[str, Any]) -> str:
    settings = dict(topic.get("configs", {}))
    if not topic.get("internal") and (hash_name := key_hash.NAMES.get(topic["keyPartitioner"])):
        settings[key_hash.KEY_PARTITIONER_KEY.name] = hash_name
    configs = ", ".join(f"{key}={value}" for key, value in settings.items())
    internal = ", internal" if topic.get("internal") else ""
    return f"{topic['name']} (id {topic['topicId']}{internal}{', ' if configs else ''}{configs})"


def _saving(topic: dict[str, Any]) -> list[str]:
    if "sealedDiskBytes" not in topic:
        return []
    record_bytes, disk_bytes = topic["sealedRecordBytes"], topic["sealedDiskBytes"]
    sealed = f"{format_size(record_bytes)} sealed into {format_size(disk_bytes)}"
    share = (
        f"{disk_bytes / record_bytes:.0%}"
        if disk_bytes <= record_bytes
        else "including file overhead"
    )
    unsealed = f"{format_size(topic['unsealedBytes'])} not sealed"
    return [
        f"available replicas: {sealed} ({share}), {unsealed}",
        f"sealed files: {b64decode(topic['topicId']).hex()}-*[0-9]/*.parquet",
    ]


def _partition_ids(topics: Sequence[dict[str, Any]]) -> list[tuple[str, int]]:
    return [
        (topic["name"], partition["partition"])
        for topic in topics
        for partition in topic["partitions"]
        if partition.get("leaderId") is not None
    ]


def delete(
    invocation: Invocation,
    topics: _TOPICS,
    if_exists: Annotated[
        bool, typer.Option("--if-exists", help="Succeed if a topic does not exist.")
    ] = False,
) -> None:
    """Delete topics and all their records."""
    from millstream import MillstreamError

    with invocation.admin() as admin:
        found = []
        for name in topics:
            try:
                found += gateway.describe_topics(admin, [name])
            except MillstreamError as error:
                if not if_exists or error.code != "UNKNOWN_TOPIC":
                    raise
                invocation.output.note(f"{name} does not exist")
        present = [topic["name"] for topic in found]
        usages = _usages_if_tiered(invocation, admin, found).values()
        archives = [usage.archive for usage in usages if usage.archive and usage.name in present]
        archived = f", including {tiers.archived_amount(archives)} in the archive" * bool(archives)
        # Without any leader, all brokers may be down, and the command must not wait for them.
        reachable = present if _partition_ids(found) else []
        warn_of_readers(invocation, admin, reachable)
        subjects = _subjects_of(admin, reachable)
        if invocation.dry_run:
            invocation.output.note(f"would delete {', '.join(present) or 'nothing'}{archived}")
        elif present:
            invocation.confirm(f"Delete {', '.join(present)} with all records{archived}?")
            gateway.delete_topics(admin, present)
            invocation.output.note(f"deleted {', '.join(present)}")
    if subjects:
        more = f" and {len(subjects) - _SUBJECTS_NAMED} more" * (len(subjects) > _SUBJECTS_NAMED)
        invocation.output.note(
            f"the schemas in {', '.join(subjects[:_SUBJECTS_NAMED])}{more} remain, and apply to a "
            "new topic of the same name; `millstream schema delete` deletes them"
        )


def _subjects_of(admin: "Admin", topics: Sequence[str]) -> list[str]:
    """Return the visible subjects of topics, those of their values first. A listing by prefix
    causes no denial."""
    from millstream import MillstreamError

    try:
        names = [
            one.name
            for topic in topics
            for one in admin.list_subjects(prefix=topic)
            if one.topic == topic
        ]
    except MillstreamError:
        return []
    return sorted(names, key=lambda name: not name.endswith("-value"))


def add_partitions(
    invocation: Invocation,
    topics: _TOPICS,
    number: Annotated[
        int,
        typer.Option(
            "-n", "--num", metavar="N", help="The number of partitions to add to each topic.", min=1
        ),
    ],
) -> None:
    """Add partitions to topics.

    Existing records do not move. New records may go to a different partition than earlier records
    with the same key.
    """
    with invocation.admin() as admin:
        for topic in gateway.describe_topics(admin, topics):
            total = len(topic["partitions"]) + number
            gateway.create_partitions(admin, topic["name"], total, validate_only=invocation.dry_run)
            verb = "could have" if invocation.dry_run else "has"
            invocation.output.note(f"{topic['name']} {verb} {total} partitions now")
