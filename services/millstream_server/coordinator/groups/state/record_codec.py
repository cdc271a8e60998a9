"""Encodes the records of a shard as keys and values, see ``group_record.proto``."""

from collections.abc import Iterable

from google.protobuf.message import DecodeError

from millstream_protocol.v1 import group_record_pb2 as pb
from millstream_server.coordinator.groups.state.legacy_pattern import in_re2_syntax
from millstream_server.coordinator.groups.state.records import (
    ClassicAssignmentRecord,
    ClassicGroup,
    ClassicMember,
    ClassicMemberRecord,
    ClassicPhase,
    CommittedOffset,
    CommittedOffsetRecord,
    CurrentAssignment,
    CurrentAssignmentRecord,
    GroupMetadata,
    GroupMetadataRecord,
    MemberMetadata,
    MemberMetadataRecord,
    PartitionReset,
    Partitions,
    PendingOffset,
    PendingOffsetRecord,
    PendingRule,
    Record,
    TargetAssignmentRecord,
    by_topic,
)
from millstream_server.coordinator.shards.state_machine import RecordCodec, UnknownRecordError

_OFFSET_RECORDS = (CommittedOffsetRecord, PendingOffsetRecord)


def encode_record(record: Record) -> tuple[bytes, bytes | None]:
    """Key and value of a record. A null value deletes the entry of this key."""
    key = _encode_key(record).SerializeToString(deterministic=True)
    if record.value is None:
        return key, None
    if isinstance(record, CommittedOffsetRecord):
        return key, _encode_committed_offset(record.value).SerializeToString()
    if isinstance(record, PendingOffsetRecord):
        return key, _encode_pending_offset(record.value)
    if isinstance(record, CurrentAssignmentRecord):
        return key, _encode_current(record.value)
    if isinstance(record, TargetAssignmentRecord):
        value = pb.TargetAssignmentValue(partitions=_encode_partitions(record.value))
        return key, value.SerializeToString()
    if isinstance(record, MemberMetadataRecord):
        return key, _encode_member(record.value).SerializeToString()
    if isinstance(record, ClassicMemberRecord):
        return key, _encode_classic_member(record.value)
    if isinstance(record, ClassicAssignmentRecord):
        return key, pb.ClassicAssignmentValue(assignment=record.value).SerializeToString()
    return key, _encode_group(record.value)


def decode_record(key: bytes | None, value: bytes | None) -> Record:
    """Decode a key and a value. Raises UnknownRecordError."""
    try:
        parsed = pb.GroupRecordKey.FromString(key or b"")
        kind = parsed.WhichOneof("kind")
        if kind == "position":
            about = parsed.position
            return CommittedOffsetRecord(
                about.group_id,
                about.topic_id,
                about.partition,
                None
                if value is None
                else _decode_committed_offset(pb.CommittedPositionValue.FromString(value)),
            )
        if kind == "pending_offset":
            about = parsed.pending_offset.position
            return PendingOffsetRecord(
                about.group_id,
                about.topic_id,
                about.partition,
                parsed.pending_offset.producer_id,
                None if value is None else _decode_pending_offset(value),
            )
        if kind == "group":
            group = None if value is None else _decode_group(value)
            return GroupMetadataRecord(parsed.group.group_id, group)
        if kind == "member":
            member = (
                None if value is None else _decode_member(pb.MemberMetadataValue.FromString(value))
            )
            return MemberMetadataRecord(parsed.member.group_id, parsed.member.member_id, member)
        if kind == "target_assignment":
            name = parsed.target_assignment
            target = None if value is None else _decode_target(value)
            return TargetAssignmentRecord(name.group_id, name.member_id, target)
        if kind == "current_assignment":
            name = parsed.current_assignment
            current = None if value is None else _decode_current(value)
            return CurrentAssignmentRecord(name.group_id, name.member_id, current)
        if kind == "classic_member":
            name = parsed.classic_member
            classic = None if value is None else _decode_classic_member(value)
            return ClassicMemberRecord(name.group_id, name.member_id, classic)
        if kind == "classic_assignment":
            name = parsed.classic_assignment
            given = (
                None if value is None else pb.ClassicAssignmentValue.FromString(value).assignment
            )
            return ClassicAssignmentRecord(name.group_id, name.member_id, given)
    except DecodeError as error:
        raise UnknownRecordError(f"a record of the shard cannot be parsed: {error}") from None
    raise UnknownRecordError("a record of the shard has a key of an unknown kind")


def _scope_of(record: Record) -> str:
    """The response to a heartbeat or a join waits for its group's membership records, but not for
    commits. Otherwise a log that stalls on a commit would expire the sessions of all members."""
    return "" if isinstance(record, _OFFSET_RECORDS) else record.group_id


GROUP_CODEC: RecordCodec[Record] = RecordCodec(encode_record, decode_record, _scope_of)


def _encode_key(record: Record) -> pb.GroupRecordKey:
    if isinstance(record, _OFFSET_RECORDS):
        position = pb.PositionKey(
            group_id=record.group_id, topic_id=record.topic_id, partition=record.partition
        )
        if isinstance(record, CommittedOffsetRecord):
            return pb.GroupRecordKey(position=position)
        return pb.GroupRecordKey(
            pending_offset=pb.PendingOffsetKey(position=position, producer_id=record.producer_id)
        )
    if isinstance(record, GroupMetadataRecord):
        return pb.GroupRecordKey(group=pb.GroupKey(group_id=record.group_id))
    name = pb.MemberKey(group_id=record.group_id, member_id=record.member_id)
    if isinstance(record, MemberMetadataRecord):
        return pb.GroupRecordKey(member=name)
    if isinstance(record, TargetAssignmentRecord):
        return pb.GroupRecordKey(target_assignment=name)
    if isinstance(record, ClassicMemberRecord):
        return pb.GroupRecordKey(classic_member=name)
    if isinstance(record, ClassicAssignmentRecord):
        return pb.GroupRecordKey(classic_assignment=name)
    return pb.GroupRecordKey(current_assignment=name)


def _encode_partitions(partitions: Partitions) -> list[pb.PartitionSet]:
    return [
        pb.PartitionSet(topic_id=key, partitions=some) for key, some in by_topic(partitions).items()
    ]


def _decode_partitions(sets: Iterable[pb.PartitionSet]) -> Partitions:
    return frozenset((some.topic_id, number) for some in sets for number in some.partitions)


def _encode_group(value: GroupMetadata) -> bytes:
    return pb.GroupMetadataValue(
        group_epoch=value.group_epoch,
        target_epoch=value.target_epoch,
        assignor=value.assignor,
        topics_fingerprint=value.topics_fingerprint,
        empty_since_ms=value.empty_since_ms,
        known_topics=[
            pb.KnownTopic(topic_id=topic_id, partition_count=count)
            for topic_id, count in value.known_topics
        ],
        classic=None if value.classic is None else _encode_classic_group(value.classic),
    ).SerializeToString()


def _decode_group(data: bytes) -> GroupMetadata:
    value = pb.GroupMetadataValue.FromString(data)
    return GroupMetadata(
        value.group_epoch,
        value.target_epoch,
        value.assignor,
        value.topics_fingerprint,
        value.empty_since_ms,
        tuple((topic.topic_id, topic.partition_count) for topic in value.known_topics),
        _decode_classic_group(value.classic) if value.HasField("classic") else None,
    )


def _encode_classic_group(value: ClassicGroup) -> pb.ClassicGroup:
    return pb.ClassicGroup(
        protocol_type=value.protocol_type,
        phase=pb.ClassicPhase.ValueType(value.phase.value),
        leader_id=value.leader_id,
    )


def _decode_classic_group(value: pb.ClassicGroup) -> ClassicGroup:
    return ClassicGroup(value.protocol_type, ClassicPhase(value.phase), value.leader_id)


def _encode_classic_member(value: ClassicMember) -> bytes:
    return pb.ClassicMemberValue(
        metadata=_encode_member(value.metadata),
        protocols=[pb.ClassicProtocol(name=name, metadata=data) for name, data in value.protocols],
    ).SerializeToString()


def _decode_classic_member(data: bytes) -> ClassicMember:
    value = pb.ClassicMemberValue.FromString(data)
    protocols = tuple((protocol.name, protocol.metadata) for protocol in value.protocols)
    return ClassicMember(_decode_member(value.metadata), protocols)


def _encode_member(value: MemberMetadata) -> pb.MemberMetadataValue:
    return pb.MemberMetadataValue(
        instance_id=value.instance_id,
        client_id=value.client_id,
        client_host=value.client_host,
        rack=value.rack,
        topics=value.topics,
        re2_topic_pattern=value.topic_pattern,
        assignor=value.assignor,
        session_timeout_ms=value.session_timeout_ms,
        rebalance_timeout_ms=value.rebalance_timeout_ms,
    )


def _decode_member(value: pb.MemberMetadataValue) -> MemberMetadata:
    return MemberMetadata(
        value.instance_id,
        value.client_id,
        value.client_host,
        value.rack,
        tuple(value.topics),
        in_re2_syntax(
            value.re2_topic_pattern or value.topic_pattern,
            has_padded_counts=bool(value.topic_pattern),
        ),
        value.assignor,
        value.session_timeout_ms,
        value.rebalance_timeout_ms,
    )


def _decode_target(data: bytes) -> Partitions:
    return _decode_partitions(pb.TargetAssignmentValue.FromString(data).partitions)


def _encode_current(value: CurrentAssignment) -> bytes:
    return pb.CurrentAssignmentValue(
        member_epoch=value.member_epoch,
        previous_epoch=value.previous_epoch,
        assigned=_encode_partitions(value.assigned),
        revoking=_encode_partitions(value.revoking),
        away=value.away,
        received_earlier=[
            pb.EpochPartitions(member_epoch=epoch, partitions=_encode_partitions(some))
            for epoch, some in value.received_earlier
        ],
        fenced=_encode_partitions(value.fenced),
    ).SerializeToString()


def _decode_current(data: bytes) -> CurrentAssignment:
    value = pb.CurrentAssignmentValue.FromString(data)
    return CurrentAssignment(
        value.member_epoch,
        value.previous_epoch,
        _decode_partitions(value.assigned),
        _decode_partitions(value.revoking),
        value.away,
        tuple(
            (assignment.member_epoch, _decode_partitions(assignment.partitions))
            for assignment in value.received_earlier
        ),
        _decode_partitions(value.fenced),
    )


def _encode_committed_offset(value: CommittedOffset) -> pb.CommittedPositionValue:
    return pb.CommittedPositionValue(
        offset=max(0, value.offset),
        negative_offset=min(0, value.offset),
        leader_epoch=value.leader_epoch,
        metadata=value.metadata,
        commit_timestamp_ms=value.commit_timestamp_ms,
        generation=value.generation,
        ranges=[pb.DoneRange(begin=begin, end=end) for begin, end in value.ranges],
        reset=None if value.reset is None else _encode_reset(value.reset),
        lifetime_ms=value.lifetime_ms,
    )


def _decode_committed_offset(value: pb.CommittedPositionValue) -> CommittedOffset:
    return CommittedOffset(
        value.negative_offset or value.offset,
        value.leader_epoch if value.HasField("leader_epoch") else None,
        value.metadata,
        value.commit_timestamp_ms,
        value.generation,
        tuple((some.begin, some.end) for some in value.ranges),
        _decode_reset(value.reset) if value.HasField("reset") else None,
        value.lifetime_ms,
    )


def _encode_reset(value: PartitionReset) -> pb.PartitionReset:
    return pb.PartitionReset(former_offset=value.former_offset, offset=value.offset)


def _decode_reset(value: pb.PartitionReset) -> PartitionReset:
    former_offset = value.former_offset if value.HasField("former_offset") else None
    return PartitionReset(former_offset, value.offset)


def _encode_pending_offset(value: PendingOffset) -> bytes:
    return pb.PendingOffsetValue(
        transaction_number=value.transaction_number,
        sequence=value.sequence,
        rule=pb.PendingRule.ValueType(value.rule.value),
        position=_encode_committed_offset(value.position),
    ).SerializeToString()


def _decode_pending_offset(data: bytes) -> PendingOffset:
    value = pb.PendingOffsetValue.FromString(data)
    return PendingOffset(
        value.transaction_number,
        value.sequence,
        PendingRule(value.rule),
        _decode_committed_offset(value.position),
    )
