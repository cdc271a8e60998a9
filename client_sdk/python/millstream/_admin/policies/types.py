"""The arguments and results of the operations on policies."""

from collections.abc import Mapping, Sequence
from dataclasses import KW_ONLY, dataclass, field


@dataclass(frozen=True, slots=True)
class Policy:
    """Masks, drops or samples lines before they are stored. It has exactly one of these actions::

        Policy("secrets", "@logs", mask=["email", "card-number"], mask_fields=["session"])
        Policy("health", "@logs", where="path=/healthz", drop=True)
        Policy("chatty", "@logs", where="service=cart level=info", sample=0.1)

    A single string may stand for a list with one entry.
    """

    name: str
    # Names, patterns and `@logs`. Compacted and internal topics are always skipped.
    topics: Sequence[str]
    _: KW_ONLY
    # A query that selects the lines. Empty: all lines of the topics.
    where: str = ""
    # The names of built-in detectors.
    mask: Sequence[str] = ()
    # The names of fields, at any depth.
    mask_fields: Sequence[str] = ()
    # RE2 expressions. If an expression has groups, only they are replaced.
    mask_regexes: Sequence[str] = ()
    # Append a keyed hash of each masked value to its replacement.
    hash: bool = False
    # A mask cannot change a binary key, value or header, such as Avro. If it matches one, store the
    # record with that part unmasked, instead of rejecting it.
    pass_binary: bool = False
    drop: bool = False
    # The share of the lines to keep, above 0 and below 1.
    sample: float | None = None

    def __post_init__(self) -> None:
        for name in ("topics", "mask", "mask_fields", "mask_regexes"):
            value = getattr(self, name)
            object.__setattr__(self, name, (value,) if isinstance(value, str) else tuple(value))

    @property
    def masks(self) -> bool:
        """True if the policy has a detector, a field or an expression to mask."""
        return bool(self.mask or self.mask_fields or self.mask_regexes)


@dataclass(frozen=True, slots=True)
class PolicyChanges:
    """The result of ``create_policy`` and ``apply_policies``."""

    # "created", "updated" or "unchanged" for each name.
    actions: Mapping[str, str]
    # These name the brokers that are down, and could not confirm the change.
    warnings: tuple[str, ...]


@dataclass(frozen=True, slots=True)
class PolicyInfo:
    """A stored policy. Its definition and its counts omit the topics that you may not describe."""

    name: str
    policy: Policy
    # The lines that it has changed or removed since each broker last started, and the size of their
    # values as they were sent.
    affected_lines: int
    affected_bytes: int
    # The compacted topics that it names but skips, as a drop, a sample or an unconfirmed mask.
    skipped_topics: tuple[str, ...]
    updated_by: str
    updated_ms: int
    # True if you may change and delete it.
    editable: bool
    # These name the brokers whose counts are missing.
    warnings: tuple[str, ...]
    # True for a policy from an earlier version whose effect may change once `apply_policies`
    # confirms it. `risks` gives the reasons.
    unconfirmed: bool = False
    # Pass it to `apply_policies` or `delete_policy` to detect a concurrent change.
    revision: int = field(default=0, compare=False)
    # The errors that its current definition has removed in the last 15 minutes.
    recent_error_lines: int = 0
    # The ways in which it may do more or less than intended, worded like `PolicyTrial.risks`.
    risks: tuple[str, ...] = ()
    # The binary records that its current definition has rejected or passed in the last 15 minutes.
    recent_rejected_records: int = 0
    recent_passed_records: int = 0


@dataclass(frozen=True, slots=True)
class PolicyExample:
    """A line that a policy affects. Long texts are shortened."""

    # Empty for a line that was passed to `test_policy`.
    topic: str
    original: str
    # The value that would be stored, or None if the line would be removed.
    masked: str | None
    # The key, as "key", and the headers that a mask would change, with their new values.
    masked_envelope: Mapping[str, str]


@dataclass(frozen=True, slots=True)
class PolicyTopicCounts:
    """The effect that a policy would have had on one topic."""

    tested_lines: int
    # The lines that the policy selects. A sample keeps its share of them.
    selected_lines: int
    # The selected lines that match `level>=error`. Zero for a mask.
    selected_error_lines: int


@dataclass(frozen=True, slots=True)
class PolicyTrial:
    """The result of ``test_policy``."""

    tested_lines: int
    # The lines that would be changed or removed. For a sample of stored lines, it is an estimate.
    affected_lines: int
    examples: tuple[PolicyExample, ...]
    # Finds the lines that the policy selects. For a mask, it finds the lines that still have a
    # value to mask, so it also suits an erasure.
    query: str
    # False if some partitions could not be read. The warnings name them.
    is_complete: bool
    # The risks that need no confirmation, such as a parser that a mask would break.
    warnings: tuple[str, ...]
    # The counts of each topic that has tested lines. Empty if lines were passed to `test_policy`.
    topics: Mapping[str, PolicyTopicCounts]
    # The reasons to ask a user before storing the policy. Each continues the words "The
    # policy", such as "would drop most lines of logs.shop: 3 of 4".
    risks: tuple[str, ...]
    # The affected lines that a mask would reject or pass, because it matches a binary part or a
    # compacted topic's key. Of stored lines, only the newest are examined.
    binary_records: int = 0
