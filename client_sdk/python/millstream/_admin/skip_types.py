"""The results of skipping a record, and of resetting one partition."""

from dataclasses import dataclass
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from millstream._search.results import DecodedData


@dataclass(frozen=True, slots=True)
class FencedMember:
    """A member that has to give up a partition, so that it cannot undo a reset."""

    member_id: str
    client_id: str
    client_host: str


@dataclass(frozen=True, slots=True)
class PartitionReset:
    """A change of one committed offset, or its preview."""

    topic: str
    partition: int
    #: The committed offset before the change, or None if the group had committed nothing.
    committed_offset: int | None
    #: The committed offset after the change.
    offset: int
    fenced_members: tuple[FencedMember, ...]
    #: True if an earlier call has made the same change, so that this call has changed nothing.
    was_done_before: bool
    #: True if the group had neither members nor offsets, so its id may be misspelled.
    is_new_group: bool


@dataclass(frozen=True, slots=True)
class SkippedRecord:
    """A record in a preview. It has only its offset if the user may not read the topic."""

    offset: int
    timestamp_ms: int | None
    #: The first 256 bytes of the key and of the value.
    key: bytes | None
    value: bytes | None
    #: The sizes of the whole key and value, in bytes.
    key_size: int
    value_size: int
    #: Set for a key or value that names a schema, with the first 256 characters of its text.
    decoded_key: "DecodedData | None" = None
    decoded_value: "DecodedData | None" = None


@dataclass(frozen=True, slots=True)
class SkipPreview:
    """The records that a skip would pass over."""

    reset: PartitionReset
    #: The record to skip.
    record: SkippedRecord
    #: The uncommitted records before it, which are passed over too.
    earlier_records: tuple[SkippedRecord, ...]
    #: The offset of the first record that exceeds the limit, or None if all records are listed.
    first_unlisted_offset: int | None
    #: True if the user may not read the topic.
    is_content_hidden: bool
    #: The reasons why the skip would fail, such as a missing permission.
    problems: tuple[str, ...]


@dataclass(frozen=True, slots=True)
class SkipResult:
    """A skip that was made."""

    reset: PartitionReset
    #: The number of records that this call has copied to the dead-letter topic.
    copied_records: int
