"""A cut: the end offsets at which a backup point covers the logs. This module does no I/O."""

from msgspec import Struct

from millstream_metadata.clock.timeline import ClockJump, Timeline
from millstream_server.storage.model.log_key import LogKey

#: Leaders release a cut that has not been renewed for this long.
CUT_EXPIRY_S = 30.0
# The times of commits and of cuts come from the clocks of different nodes.
_CLOCK_MARGIN_MS = 10_000


class CutPartition(Struct, frozen=True, kw_only=True, omit_defaults=True):
    """A partition at a cut."""

    # The broker that was asked to capture the log, if any, and why the log is not captured.
    leader_id: int | None = None
    problem: str = ""
    end_offset: int = 0
    # The average size of a record.
    record_bytes: int = 0
    # No transaction with this partition was committed after this time. Zero: none ever was.
    last_commit_ms: int = 0

    def may_have_commits_since(self, cut_ms: int, now: Timeline) -> bool:
        """Return True if the partition's state at an earlier cut may lack part of a transaction."""
        # The age of a reading that the clock has shown twice may be too low.
        since_ms = min(cut_ms, now.corrected(cut_ms)) if now.is_certain(cut_ms) else 0
        return self.last_commit_ms > max(0, since_ms - _CLOCK_MARGIN_MS)


class CutTopic(Struct, frozen=True):
    """A topic with its exported settings, and its partitions by number."""

    name: str
    topic_id: bytes
    settings: bytes
    partitions: tuple[CutPartition, ...]


class Cut(Struct, frozen=True, kw_only=True):
    """The captured logs of all leaders. Only a final cut has metadata, and can become a point."""

    cut_id: bytes
    is_final: bool
    # The cut includes every record that was committed before this time.
    cut_ms: int
    cluster_id: str
    image_version: int
    # The number of the newest erasure.
    erasure: int
    metadata: bytes
    topics: tuple[CutTopic, ...]
    # The ids of all erasures, oldest first.
    erasure_ids: tuple[bytes, ...] = ()
    # The ids of all deleted topics. None: the broker does not know all of them.
    former_topic_ids: tuple[bytes, ...] | None = None
    # The jumps of the cluster's clock before ``cut_ms``, and whether some may be missing. They
    # are not one ``Timeline``, because other releases read and send ``cut_ms`` in this JSON.
    clock_jumps: tuple[ClockJump, ...] = ()
    is_clock_stale: bool = False
    # Identifies the schema registry just after the cut, if ``metadata`` omits any schemas.
    schemas_digest: str = ""

    @property
    def timeline(self) -> Timeline:
        """The time of the cut, by which deleted records expire from a backup."""
        return Timeline(self.cut_ms, self.clock_jumps, self.is_clock_stale)

    @property
    def last_erasure_id(self) -> bytes:
        """The id of the newest erasure. It is empty if there is none, or if it is not known."""
        return self.erasure_ids[-1] if self.erasure_ids else b""

    def partitions(self) -> dict[LogKey, tuple[str, CutPartition]]:
        """Return all partitions, with the names of their topics."""
        return {
            LogKey(topic.topic_id, number): (topic.name, partition)
            for topic in self.topics
            for number, partition in enumerate(topic.partitions)
        }

    def problems(self) -> dict[LogKey, str]:
        """Return the reason for each log that is not captured."""
        return {key: each.problem for key, (_, each) in self.partitions().items() if each.problem}
