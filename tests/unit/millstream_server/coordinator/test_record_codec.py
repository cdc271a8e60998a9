"""Encoding and decoding records; equal keys have equal bytes, as compaction needs."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from millstream_server.coordinator.groups.state.record_codec import (
    decode_record,
    encode_record,
)
from millstream_server.coordinator.groups.state.records import (
    CommittedOffset,
    CommittedOffsetRecord,
    CurrentAssignment,
    CurrentAssignmentRecord,
    GroupMetadata,
    GroupMetadataRecord,
    MemberMetadata,
    MemberMetadataRecord,
    PartitionReset,
    PendingOffset,
    PendingOffsetRecord,
    PendingRule,
    Record,
    TargetAssignmentRecord,
)
from millstream_server.coordinator.shards.state_machine import UnknownRecordError

TEXT = st.text(max_size=5)
EPOCH = st.integers(0, 2**32 - 1)
OFFSET = st.integers(0, 2**63 - 1)
TOPIC_ID = st.binary(min_size=16, max_size=16)
PARTITIONS = st.frozensets(st.tuples(TOPIC_ID, st.integers(0, 9)), max_size=5)


def optional(values: st.SearchStrategy[object]) -> st.SearchStrategy[object]:
    return st.none() | values


RECORDS = st.one_of(
    st.builds(
        GroupMetadataRecord,
        TEXT,
        optional(st.builds(GroupMetadata, EPOCH, EPOCH, TEXT, st.integers(0, 2**64 - 1), OFFSET)),
    ),
    st.builds(
        MemberMetadataRecord,
        TEXT,
        TEXT,
        optional(
            st.builds(
                MemberMetadata,
                *[TEXT] * 4,
                st.lists(TEXT, max_size=3).map(tuple),
                TEXT,
                TEXT,
                EPOCH,
                EPOCH,
            )
        ),
    ),
    st.builds(TargetAssignmentRecord, TEXT, TEXT, optional(PARTITIONS)),
    st.builds(
        CurrentAssignmentRecord,
        TEXT,
        TEXT,
        optional(
            st.builds(
                CurrentAssignment,
                EPOCH,
                EPOCH,
                PARTITIONS,
                PARTITIONS,
                st.booleans(),
                st.lists(st.tuples(EPOCH, PARTITIONS), max_size=2).map(tuple),
                PARTITIONS,
            )
        ),
    ),
    st.builds(
        PendingOffsetRecord,
        TEXT,
        TOPIC_ID,
        EPOCH,
        OFFSET,
        optional(
            st.builds(
                PendingOffset,
                OFFSET,
                OFFSET,
                st.sampled_from(PendingRule),
                st.builds(CommittedOffset, st.integers(-2, 9), st.none() | EPOCH, TEXT),
            )
        ),
    ),
    st.builds(
        CommittedOffsetRecord,
        TEXT,
        TOPIC_ID,
        st.integers(0, 2**32 - 1),
        optional(
            st.builds(
                CommittedOffset,
                OFFSET,
                st.none() | EPOCH,
                TEXT,
                OFFSET,
                EPOCH,
                st.lists(st.tuples(OFFSET, OFFSET), max_size=3).map(tuple),
                optional(st.builds(PartitionReset, optional(OFFSET), OFFSET)),
            )
        ),
    ),
)


@given(RECORDS)
def test_every_record_can_be_decoded(record: Record) -> None:
    assert decode_record(*encode_record(record)) == record


@given(RECORDS, RECORDS)
def test_keys_are_equal_for_the_same_thing_only(one: Record, other: Record) -> None:
    def about(record: Record) -> tuple[object, ...]:
        names = [name for name in record.__slots__ if name != "value"]
        return type(record), *(getattr(record, name) for name in names)

    assert (encode_record(one)[0] == encode_record(other)[0]) == (about(one) == about(other))


def test_a_committed_offset_is_a_set_of_ranges_on_disk() -> None:
    # These bytes must stay readable in all later versions.
    committed = CommittedOffset(3, 1, "m", 5, 2, ((7, 9),))
    key, value = encode_record(CommittedOffsetRecord("g", b"t" * 16, 4, committed))
    assert key.hex() == "2a17" + "0a0167" + "1210" + "74" * 16 + "1804"
    assert value is not None
    assert value.hex() == "0803" + "1001" + "1a016d" + "2005" + "2802" + "3204" + "08071009"
    long_lived = CommittedOffsetRecord("g", b"t" * 16, 4, CommittedOffset(3, lifetime_ms=7))
    assert encode_record(long_lived) == (key, bytes.fromhex("0803" + "4807"))
    assert decode_record(*encode_record(long_lived)) == long_lived


@pytest.mark.parametrize("key", [None, b"", b"\xff", b"\x7a\x00"])
def test_unknown_keys_are_refused(key: bytes | None) -> None:
    with pytest.raises(UnknownRecordError):
        decode_record(key, b"")
