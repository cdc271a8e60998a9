"""The messages between a broker and the worker that applies its policies."""

from collections.abc import Sequence
from enum import IntEnum
from typing import Protocol

from msgspec import Struct

from millstream_server.logs.masking.rule import MaskRule
from millstream_server.search.terms.mentions import Mentions

WORKER_MODULE = "millstream_server.policies.rewriting.worker"
#: The lines whose removal is reported.
ERRORS_QUERY = "level>=error"
#: In ``RuleCount.rejected_parts``, a key or value whose schema is not registered.
UNREGISTERED_PART = "part without a registered schema"


class PolicyRule(Struct, frozen=True):
    """A policy, as a worker needs it."""

    name: str
    where: str
    #: The share of the selected lines that is stored. It is 0 for a drop, and 1 for a mask.
    kept_share: float
    mask: MaskRule | None = None
    #: As in ``MaskAction``.
    passes_binary: bool = False
    #: As in ``PolicyRecord``. They say which changes the policy predates.
    uses_own_values: bool = True
    reads_schemas: bool = True
    follows_renames: bool = True

    @property
    def mentions(self) -> Mentions:
        """A mention can have a line masked, but never removed."""
        return Mentions.EITHER if self.mask else Mentions.BOTH


class SplitStage(IntEnum):
    """The origin of the records that have a split id."""

    #: Their sender has split them, so no policy has seen their whole lines. The pieces in one
    #: batch are joined for masks, but the line may have more.
    SENT = 0
    #: They are whole lines, with the ids under which this broker is about to split them.
    WHOLE = 1
    #: A broker has applied the policies to the whole line of every record, and has kept it. This
    #: includes a shortened span, which has no id, and may have lost the text that spared it.
    KEPT = 2
    #: Like ``SENT``, for single records in any order, which are not joined.
    SINGLE = 3


class TopicRules(Struct, frozen=True):
    """Everything that determines how the records of one topic are rewritten."""

    topic: str
    #: Sorted by name.
    rules: tuple[PolicyRule, ...]
    #: ``ParserSet.encoded``.
    parsers: bytes = b""
    split_stage: SplitStage = SplitStage.SENT
    #: If True, a match in binary data without a schema is overwritten.
    is_log_topic: bool = True
    #: The topic has ``search.mode=events``, so conditions also test each record as an event.
    reads_events: bool = False
    #: If True, no key may change, and no tombstone may be rejected.
    is_compacted: bool = False

    @property
    def masks_fields(self) -> bool:
        """True if a mask needs the schema of a record to find the fields that it names."""
        return any(rule.mask and rule.mask.names_fields for rule in self.rules)


class RewriteRequest(Struct, frozen=True):
    """The validated batches of one append."""

    rules: TopicRules
    batches: Sequence[bytes]
    #: If True, no policy is applied, and the result has only ``lines``.
    only_decodes: bool = False


class RewriteTask(Struct, frozen=True):
    """The requests that a worker receives together."""

    requests: Sequence[RewriteRequest]
    #: As in an ``Attempt`` of ``SchemaSupply``.
    schema_revision: int = 0
    schema_registry: bytes = b""


class RuleCount(Struct, frozen=True):
    """Some records that one policy has affected. A result may have several counts of a policy."""

    name: str
    line_count: int
    #: The size of their values as they were sent.
    size_bytes: int
    #: The number of removed records that match ``ERRORS_QUERY``.
    error_count: int = 0
    #: The records that a mask has rejected or passed, because it matches a binary part of them.
    rejected_count: int = 0
    passed_count: int = 0
    #: The distinct parts for which it has rejected them, such as ``value`` or ``header customer``.
    rejected_parts: tuple[str, ...] = ()


class RewriteResult(Struct, frozen=True):
    """The outcome of one ``RewriteRequest``."""

    #: Batches for the same offsets and sequence numbers, or None if no policy has changed anything.
    batches: list[bytes] | None = None
    counts: tuple[RuleCount, ...] = ()
    #: The reason why the append must be rejected. It never quotes a record.
    problem: str = ""
    #: True if the problem lies in the batches, so that a retry would fail too.
    is_invalid: bool = False
    #: The indexes of the append's records that a mask rejects. ``batches`` lacks them.
    rejected: tuple[int, ...] = ()
    #: The index of the record, ``key`` or ``value``, and the text of each part that decodes.
    lines: tuple[tuple[int, str, bytes], ...] = ()


class RewriteOutcome(Struct, frozen=True):
    """The outcome of a ``RewriteTask``."""

    #: One for each request, unless the worker needs the registry.
    results: list[RewriteResult]
    needs_registry: bool = False


class RewriteWorkers(Protocol):
    """Runs ``rewriting.worker.run_task``. ``WorkerPool`` implements this."""

    async def submit(self, task: bytes) -> bytes:
        """Return the result of a task. Raises ServiceError."""

    async def close(self) -> None:
        """Stop the workers."""
