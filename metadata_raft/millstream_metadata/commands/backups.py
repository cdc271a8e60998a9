"""Applies the commands about backups, restores and erasures, for ``apply_entry``."""

from collections.abc import Callable, Iterable, Mapping
from copy import deepcopy
from typing import Any

from msgspec.structs import replace

from millstream_metadata.backups import unreported_brokers
from millstream_metadata.clock.state import jumps_of
from millstream_metadata.commands.image_builder import ImageBuilder
from millstream_metadata.mappings import updated
from millstream_protocol.errors import Reason, ServiceError
from millstream_protocol.v1 import backup_metadata_pb2 as pb

DESTINATIONS_MAX = 100


def apply_change_backups(builder: ImageBuilder, command: pb.ChangeBackups) -> None:
    """Apply one change. A duplicate has no effect."""
    kind = command.WhichOneof("kind")
    if kind is None:
        raise ServiceError(Reason.INVALID_REQUEST, "the change is empty")
    _APPLY[kind](builder, deepcopy(getattr(command, kind)))


def apply_attach_sources(builder: ImageBuilder, command: pb.AttachSources) -> None:
    """Give a new topic its restore sources and its first leader epoch."""
    topic_id = command.topic_id
    partitions = list(builder.partitions(topic_id))
    if topic_id in builder.base.topics or not partitions:
        raise ServiceError(Reason.INVALID_REQUEST, "only a new topic can be restored")
    for partition in partitions:
        builder.put_partition(topic_id, replace(partition, leader_epoch=command.leader_epoch))
    sources = {}
    for source in map(deepcopy, command.sources):
        if source.partition >= len(partitions):
            raise ServiceError(Reason.UNKNOWN_PARTITION, "a restore source has no partition")
        stem = source.manifest.name
        source.MergeFrom(command.shared)
        if suffix := command.shared.manifest.name:
            source.manifest.name = stem + suffix
        source.topic_id, source.first_leader_epoch = topic_id, command.leader_epoch
        sources[topic_id, source.partition] = source
    _put_sources(builder, [], sources)
    if command.shared.source_topic_id != topic_id:
        builder.backups = builder.backups.with_copy(topic_id, command.shared.source_topic_id)


def settle(builder: ImageBuilder) -> None:
    """Finish the restores and passes that wait for no node any more. This follows every entry,
    because removing a topic, a replica or a node can have that effect too."""
    if builder.backups.sources:
        _drop_unneeded(builder, builder.touched_partitions())
    for pending in builder.backups.pending_erasures():
        if pending.reported_node_ids and not unreported_brokers(pending, builder.nodes):
            erasure = deepcopy(pending)
            # During the first pass, a clean replica may have fetched from an unfinished one.
            if erasure.found or erasure.pass_number == 1:
                erasure.pass_number += 1
            else:
                erasure.are_replicas_clean = True
            erasure.found = False
            del erasure.reported_node_ids[:]
            _put_erasures(builder, [erasure])


def _drop_unneeded(builder: ImageBuilder, keys: Iterable[tuple[bytes, int]]) -> None:
    sources = builder.backups.sources
    if unneeded := [key for key in sources.keys() & keys if not _is_needed(builder, sources[key])]:
        _put_sources(builder, unneeded, {})


def _is_needed(builder: ImageBuilder, source: pb.RestoreSource) -> bool:
    partitions = builder.partitions(source.topic_id)
    if not partitions:
        return False
    done = {
        report.node_id
        for report in source.reports
        if report.is_done and _is_current(builder, report)
    }
    return not done.issuperset(partitions[source.partition].replicas)


def _is_current(builder: ImageBuilder, report: pb.RestoreReport) -> bool:
    node = builder.nodes.get(report.node_id)
    return node is not None and node.epoch == report.node_epoch


def _commit(builder: ImageBuilder, commit: pb.BackupCommit) -> None:
    current = builder.backups.commit or pb.BackupCommit()
    if commit == current:
        return
    # The caller would retry VERSION_CONFLICT until its timeout.
    if commit.archive_id != builder.archive.archive_id:
        raise ServiceError(Reason.NOT_LEADER, "the archive has been replaced")
    if not commit.previous_sequence == current.sequence < commit.sequence:
        raise ServiceError(Reason.NOT_LEADER, "another backup point has been committed")
    builder.backups = replace(builder.backups, commit=commit)


def _note_destination(builder: ImageBuilder, destination: pb.BackupDestination) -> None:
    known = dict(builder.backups.destinations)
    destination.backup_id = next(iter(known.values()), destination).backup_id
    if destination.url not in known and len(known) >= DESTINATIONS_MAX:
        del known[min(known, key=lambda url: (known[url].cut_ms, url))]
    if destination.cut_ms or destination.url not in known:
        known[destination.url] = destination
    builder.backups = replace(builder.backups, destinations=known)


def _forget(builder: ImageBuilder, url: str) -> None:
    state = builder.backups
    origin = deepcopy(state.origin)
    if origin is not None and origin.is_imported and url == state.restored_url:
        origin.url = ""
    known = {each: destination for each, destination in state.destinations.items() if each != url}
    builder.backups = replace(state, destinations=known, origin=origin)


def _set_origin(builder: ImageBuilder, origin: pb.RestoreOrigin) -> None:
    if builder.backups.origin is None:
        if builder.base.topics:
            raise ServiceError(Reason.VERSION_CONFLICT, "the cluster is not empty")
        builder.next_producer_id = max(builder.next_producer_id, origin.next_producer_id)
        builder.initial_metadata_version = origin.initial_metadata_version
        _put_erasures(builder, map(deepcopy, origin.erasures))
        builder.retention = replace(builder.retention, remembered=dict(origin.retention))
        if origin.clock_jumps:
            clock = builder.clock
            jumps = (*jumps_of(origin.clock_jumps), *clock.jumps)
            builder.clock = replace(clock, revision=clock.revision + 1, jumps=jumps)
    else:  # The end offsets of many topics need several entries.
        listed = {ends.topic_id for ends in origin.ends}
        origin.ends.extend(e for e in builder.backups.origin.ends if e.topic_id not in listed)
    del origin.erasures[:]
    del origin.clock_jumps[:]
    builder.backups = replace(builder.backups, origin=origin)
    builder.settle_retention()


def _report_restores(builder: ImageBuilder, command: pb.RestoreReports) -> None:
    sources = {}
    for report in command.reports:
        source = deepcopy(builder.backups.source(report.topic_id, report.partition))
        if source is not None and _is_current(builder, report):
            reports = {item.node_id: item for item in (*source.reports, report)}
            del source.reports[:]
            source.reports.extend(reports[node_id] for node_id in sorted(reports))
            sources[report.topic_id, report.partition] = source
    _put_sources(builder, [], sources)
    _drop_unneeded(builder, sources)


def _begin_erasure(builder: ImageBuilder, erasure: pb.Erasure) -> None:
    state = builder.backups
    if any(known.erasure_id == erasure.erasure_id for known in state.erasures.values()):
        return
    for source in state.sources.values():
        topic = builder.topic(source.topic_id)
        if topic and not {source.topic_id, source.source_topic_id}.isdisjoint(erasure.topic_ids):
            raise ServiceError(
                Reason.INVALID_REQUEST,
                f"{topic.name} is still being restored: "
                "erase again when `millstream restore status` no longer lists it",
            )
    erasure.number, erasure.pass_number = state.last_erasure + 1, 1
    erasure.is_backup_clean = not builder.archive.archive_id
    _put_erasures(builder, [erasure])


def _report_erasure(builder: ImageBuilder, report: pb.ErasureReport) -> None:
    erasure = deepcopy(builder.backups.erasures.get(report.number))
    if erasure is None or erasure.are_replicas_clean or erasure.pass_number != report.pass_number:
        return
    erasure.reported_node_ids[:] = sorted({*erasure.reported_node_ids, report.node_id})
    erasure.found |= report.found
    _put_erasures(builder, [erasure])


def _report_backup_erased(builder: ImageBuilder, number: int) -> None:
    erasures = deepcopy(builder.backups.pending_erasures())
    for erasure in erasures:
        erasure.is_backup_clean |= erasure.number <= number
    _put_erasures(builder, erasures)


def _put_sources(
    builder: ImageBuilder,
    removed: list[tuple[bytes, int]],
    added: Mapping[tuple[bytes, int], pb.RestoreSource],
) -> None:
    state = builder.backups
    builder.backups = replace(state, sources=updated(state.sources, removed, added))


def _put_erasures(builder: ImageBuilder, erasures: Iterable[pb.Erasure]) -> None:
    state, added = builder.backups, {erasure.number: erasure for erasure in erasures}
    builder.backups = replace(state, erasures=updated(state.erasures, (), added))


_APPLY: Mapping[str, Callable[[ImageBuilder, Any], None]] = {
    "commit": _commit,
    "destination": _note_destination,
    "origin": _set_origin,
    "restore_reports": _report_restores,
    "erasure": _begin_erasure,
    "erasure_report": _report_erasure,
    "backup_erased": _report_backup_erased,
    "forgotten_url": _forget,
}
