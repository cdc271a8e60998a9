"""Selects the topics of an erasure, including deleted topics. No I/O."""

from collections.abc import Container, Iterable, Sequence
from typing import NamedTuple

from millstream_metadata.image import Image
from millstream_protocol.errors import Reason, ServiceError
from millstream_server.cluster.topic_scope import Scope
from millstream_server.runtime.rpc.access import TOPIC, Access, Operation
from millstream_server.runtime.text.code_spans import as_code
from millstream_server.runtime.text.log_topics import LogTopics


class TargetTopic(NamedTuple):
    """A topic to scan."""

    name: str
    topic_id: bytes
    partitions: Sequence[int]
    is_deleted: bool = False
    is_compacted: bool = False


def select_targets(
    entries: Sequence[str],
    candidates: Sequence[TargetTopic],
    image: Image,
    log_topics: LogTopics,
    access: Access,
    *,
    also: Container[str] = (),
) -> tuple[list[TargetTopic], list[str]]:
    """Return the selected topics, and a sentence about each skipped one that may have matches.
    ``also`` names further topics, whose permissions have been checked. Raises ServiceError."""
    scope = Scope(entries, log_topics, access)
    selected = [
        target
        for target in candidates
        if target.name in also
        or (scope.includes_name(target.name) and access.permits(TOPIC, target.name, Operation.READ))
    ]
    names = {target.name for target in selected}
    for entry in entries:
        topic = image.topic(entry)
        if topic is not None and topic.internal:
            raise ServiceError(Reason.INTERNAL_TOPIC, f"cannot erase from internal topic {entry}")
        if entry not in names and not any(map(Scope([entry], log_topics).includes_name, names)):
            permitted = " that you may read and delete" if access.enforced else ""
            message = f"no topic{permitted} matches {entry!r}"
            raise ServiceError(Reason.UNKNOWN_TOPIC, message, {"topic": entry})
    targets = [target for target in selected if not target.is_compacted]
    warnings = []
    for target in selected:
        if target.is_compacted and (target.name in entries or not targets):
            raise ServiceError(Reason.INVALID_REQUEST, _tombstone_advice(target.name))
        if target.is_compacted:
            warnings.append(_tombstone_advice(target.name))
        elif _is_restoring(image, target.topic_id):
            raise ServiceError(
                Reason.INVALID_REQUEST,
                f"topic {target.name} is being restored; erase its records once "
                "`millstream restore status` shows that the restore is complete",
            )
    warnings += (
        f"topic {as_code(name)} is not selected, but a restore has copied records between it and a "
        "selected topic; erase from both in one command"
        for name in _relatives(candidates, selected, image)
        if access.permits(TOPIC, name, Operation.DESCRIBE)
    )
    return targets, warnings


def _relatives(
    candidates: Iterable[TargetTopic], selected: Iterable[TargetTopic], image: Image
) -> list[str]:
    """Return the other topics that restores have derived from the same originals."""
    origins: dict[bytes, bytes] = {}
    for copy in image.backups.copies:
        origins[copy.topic_id] = origins.get(copy.source_topic_id, copy.source_topic_id)
    ids = {target.topic_id for target in selected}
    wanted = {origins.get(topic_id, topic_id) for topic_id in ids}
    others = (target for target in candidates if target.topic_id not in ids)
    return sorted(
        {each.name for each in others if origins.get(each.topic_id, each.topic_id) in wanted}
    )


def _is_restoring(image: Image, topic_id: bytes) -> bool:
    sources = image.backups.sources.values()
    return any(topic_id in (source.topic_id, source.source_topic_id) for source in sources)


def _tombstone_advice(name: str) -> str:
    return (
        f"cannot erase from compacted topic {name}, because a key's older value would become "
        "current again; instead, produce a tombstone (a null value) for each affected key, and "
        "compaction removes the key's values; backups keep them for up to backup.retention.ms "
        "longer, or one day if that is more"
    )
