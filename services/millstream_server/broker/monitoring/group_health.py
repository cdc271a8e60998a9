"""Finds the consumer groups that are stuck, or whose unread records are in danger, without I/O."""

import re
import shlex
from collections.abc import Container

from millstream.shared.units.formats import format_duration
from millstream.shared.wording import counted
from millstream.v1 import group_coordinator_service_pb2 as pb
from millstream_server.broker.monitoring.queue_health import capped
from millstream_server.cluster.fan_out import NO_RESPONSE
from millstream_server.cluster.health_rules import Finding, FindingCode, Severity, is_near_deletion
from millstream_server.runtime.rpc.access import GROUP, TOPIC, Access
from millstream_server.runtime.text.code_spans import as_code

_SILENT_NODE = re.compile(rf"(?:broker|coordinator) (\d+) {NO_RESPONSE}")


def group_findings(lags: pb.DescribeLagResponse, access: Access) -> list[Finding]:
    """Return advisory findings, which name only the groups and topics that the caller may
    describe."""
    stuck, stuck_subjects, endangered, endangered_subjects = [], [], [], []
    for group in lags.groups:
        is_stuck, danger = group.status == pb.CONSUMPTION_STATUS_STUCK, _danger(group)
        if not (is_stuck or danger):
            continue
        is_named = access.permits(GROUP, group.group_id) and all(
            access.permits(TOPIC, topic) for topic in group.topics
        )
        subject = f"group {as_code(group.group_id)}" if is_named else "a consumer group"
        describe = f"`millstream group describe {shlex.quote(group.group_id)}`"
        if is_stuck:
            worst = group.worst_partition
            place = as_code(f"{worst.topic}:{worst.partition}")
            details = (
                f" in {place}, where a record has waited for "
                f"{format_duration(worst.lag_ms)}; see {describe}"
            )
            stuck.append(f"{subject} is stuck{details if is_named else ''}")
            stuck_subjects.append(subject)
        if danger:
            remedy = f"; see {describe}, and delete the group if it is no longer used"
            endangered.append(f"{subject} {danger}{remedy if is_named else ''}")
            endangered_subjects.append(subject)
    return [
        *capped(FindingCode.GROUP_STUCK, Severity.WARNING, stuck, stuck_subjects),
        *capped(FindingCode.GROUP_RETENTION, Severity.WARNING, endangered, endangered_subjects),
    ]


def unchecked_findings(lags: pb.DescribeLagResponse, absent_ids: Container[int]) -> list[Finding]:
    """Return a note if a node did not respond, unless it is in ``absent_ids``, which other findings
    report. A shard without an owner, or one that is loading, gets no note: a healthy cluster has
    such shards for a moment after its first group was created, and whenever a shard moves."""
    for failure in lags.failures:
        if (found := _SILENT_NODE.match(failure)) and int(found[1]) not in absent_ids:
            text = f"some consumer groups were not checked: {failure}"
            return [Finding(FindingCode.GROUPS_NOT_CHECKED, Severity.OK, text, advisory=True)]
    return []


def _danger(group: pb.GroupLag) -> str:
    if group.deleted_records:
        return f"has not read {counted(group.deleted_records, 'record')} that the log has deleted"
    # The group's own figures may come from topics with different retentions.
    times_ms = [
        one.deletion_in_ms
        for one in (*group.partitions, *group.uncommitted_partitions)
        if one.HasField("deletion_in_ms") and is_near_deletion(one.lag_ms, one.deletion_in_ms)
    ]
    if not times_ms:
        return ""
    when = f"in {format_duration(min(times_ms))}" if min(times_ms) else "at any time"
    return f"has unread records that retention may delete {when}"
