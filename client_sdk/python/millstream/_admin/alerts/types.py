"""The immutable types of the admin methods for alerts. Times are milliseconds since 1970 UTC."""

from collections.abc import Mapping, Sequence
from dataclasses import KW_ONLY, InitVar, dataclass, field
from decimal import Decimal

from millstream._client.moments import Time, stored_time_text
from millstream.shared.search.extractions import Extractions, extracting_query


@dataclass(frozen=True, slots=True)
class AlertRule:
    """The definition of an alert. ``topics`` and ``query`` are those of a search.

    ``kind`` says when the rule fires:

    - "threshold": the number of lines in the window, or a ``statistic`` such as
      "p95(duration_ms)", is greater than ``above``.
    - "below": that value is less than ``below``. Without lines, a count or a sum is zero. Passing
      ``below`` selects this kind.
    - "silence": the window has no line.
    - "new_pattern": a line has a pattern that did not occur before.

    These kinds watch the groups and queues in ``group_ids``, where ``*`` matches any text, in each
    of ``topics``. Empty lists select all of them.

    - "lag": a record has waited for longer than ``window_ms``.
    - "backlog": more than ``above`` records wait.
    - "stuck": a partition of a group is stuck.
    - "retention": retention will delete a group's unread records within ``window_ms``.
    - "dead_letters": there was a dead letter within ``window_ms``.

    The kind "health" fires for the warnings and critical findings of ``describe_health``: those
    with a code in ``findings``, or else all except ``ignored_findings``.

    An int or a Decimal as ``above`` or ``below`` keeps all its digits.

    With ``group_by``, each combination of the fields' values fires separately. ``baseline_ms`` is
    how far the rule looks back for known patterns (by default a day), or for the groups that a new
    "silence" or "below" rule expects (by default five minutes). ``destinations`` has names.

    A group fires once the condition has held for ``for_ms``, and resolves once the condition has
    been absent for ``keep_firing_ms``. While it fires, it notifies again every ``remind_ms``. Zero
    turns each of these off.

    ``extract`` and ``extract_regex`` define fields as in ``search``, and become a part of
    ``query``.
    """

    name: str
    topics: Sequence[str] = ()
    query: str = ""
    _: KW_ONLY
    kind: str = "threshold"
    above: float | Decimal | None = None
    below: float | Decimal | None = None
    window_ms: int = 300_000
    statistic: str = ""
    group_by: Sequence[str] = ()
    baseline_ms: int | None = None
    for_ms: int = 0
    keep_firing_ms: int = 0
    remind_ms: int = 0
    destinations: Sequence[str] = ()
    labels: Mapping[str, str] = field(default_factory=dict, hash=False)
    description: str = ""
    group_ids: Sequence[str] = ()
    findings: Sequence[str] = ()
    ignored_findings: Sequence[str] = ()
    extract: InitVar[Extractions] = ()
    extract_regex: InitVar[Extractions] = ()

    def __post_init__(self, extract: Extractions, extract_regex: Extractions) -> None:
        if extract or extract_regex:
            object.__setattr__(self, "query", extracting_query(self.query, extract, extract_regex))
        if self.kind == "threshold" and self.below is not None:
            object.__setattr__(self, "kind", "below")
        selections = "topics", "group_ids", "findings", "ignored_findings"
        for name in (*selections, "group_by", "destinations"):
            make_tuple(self, name)


@dataclass(frozen=True, slots=True)
class AlertDestination:
    """A receiver of notifications. ``kind`` is, for example, "webhook" or "slack".

    The kinds are the values of ``AlertDestinationKind`` in the API, in lower case and without their
    prefix. The cluster never returns ``url`` and ``headers``. In a change, an empty URL keeps the
    stored URL and headers.

    - "email": ``url`` is ``smtp://USER:PASSWORD@HOST:PORT`` or ``smtps://...``. It needs
      ``recipients`` and ``sender``.
    - "pagerduty": ``url`` is the integration key.
    - "template": ``body_template`` has placeholders such as ``{{summary}}``, whose values are
      escaped for ``content_type`` (by default JSON). ``headers`` are added to each request.
    """

    name: str
    kind: str
    url: str = field(default="", repr=False)
    _: KW_ONLY
    recipients: Sequence[str] = ()
    sender: str = ""
    body_template: str = ""
    content_type: str = ""
    headers: Mapping[str, str] = field(default_factory=dict, repr=False, hash=False)
    # Pass it to `apply_alerts` or `delete_alert_destination` to detect a concurrent change.
    revision: int = field(default=0, compare=False)

    def __post_init__(self) -> None:
        make_tuple(self, "recipients")


@dataclass(frozen=True, slots=True)
class AlertFiring:
    """A period in which a rule fires for one group. ``query`` finds the group's lines. A rule on
    consumers or health has a ``message`` instead."""

    group: Mapping[str, str]
    value: float
    since_ms: int
    until_ms: int | None
    query: str
    message: str = ""
    exact_value: Decimal | None = None


@dataclass(frozen=True, slots=True)
class AlertInfo:
    """A stored rule with its state, which is "ok", "firing", "failing" or "unknown".

    ``error`` explains the last two. ``firing`` may list fewer groups than ``firing_total``.
    ``pending`` has the groups whose condition holds, but not yet for the rule's ``for_ms``.
    ``exact_value`` is set, here and in the other results, if ``value`` may lack some digits.
    """

    name: str
    state: str
    value: float | None
    since_ms: int | None
    evaluated_ms: int | None
    error: str
    delivery_error: str
    warnings: tuple[str, ...]
    firing: tuple[AlertFiring, ...]
    firing_total: int
    muted_until_ms: int | None
    mute_reason: str
    rule: AlertRule
    owner: str
    source: str
    created_ms: int
    updated_ms: int
    pending: tuple[AlertFiring, ...] = ()
    pending_total: int = 0
    # Pass it to `apply_alerts` or `delete_alert` to detect a concurrent change.
    revision: int = field(default=0, compare=False)
    exact_value: Decimal | None = None


@dataclass(frozen=True, slots=True)
class AlertChange:
    """The outcome for one item, whose ``kind`` is "rule", "destination", "search" or "dashboard".

    ``action`` is "created", "updated", "unchanged" or "deleted".
    """

    kind: str
    name: str
    action: str
    warnings: tuple[str, ...]


@dataclass(frozen=True, slots=True)
class AlertSuggestion:
    """Options of ``AlertRule`` with which a rule would have fired only ``firings_total`` times."""

    for_ms: int
    keep_firing_ms: int
    firings_total: int


@dataclass(frozen=True, slots=True)
class AlertBacktest:
    """When a rule would have fired. ``firings`` may list fewer periods than ``firings_total``.

    ``peak_value`` is the highest value of any window, or the lowest for the kind "below".
    There is a ``suggestion`` if the rule flaps: it fires and resolves repeatedly. If the result
    ``is_incomplete``, some lines could not be counted, and ``warnings`` has the reasons.
    """

    firings: tuple[AlertFiring, ...]
    firings_total: int
    since_ms: int
    until_ms: int
    step_ms: int
    peak_value: float | None
    warnings: tuple[str, ...]
    suggestion: AlertSuggestion | None = None
    exact_peak_value: Decimal | None = None
    is_incomplete: bool = False


@dataclass(frozen=True, slots=True)
class AlertSample:
    """The position of a line that matched a rule."""

    topic: str
    partition: int
    offset: int


@dataclass(frozen=True, slots=True)
class AlertEvent:
    """An entry of the history. ``kind`` is "firing", "resolved", "failing" or "recovered".
    ``rule_kind`` is the kind that the rule had, which gives ``value`` its unit."""

    id: str
    rule: str
    kind: str
    time_ms: int
    group: Mapping[str, str]
    value: float | None
    message: str
    muted: bool
    topics: tuple[str, ...]
    query: str
    samples: tuple[AlertSample, ...]
    rule_kind: str = "threshold"
    exact_value: Decimal | None = None


@dataclass(frozen=True, slots=True)
class SavedSearch:
    """A search with a name. ``view`` holds parameters of the console's URL, such as "tab=chart".

    The cluster sets ``owner``, ``updated_ms`` and ``revision``.
    """

    name: str
    topics: Sequence[str]
    query: str = ""
    _: KW_ONLY
    since: Time = ""
    until: Time = ""
    view: str = ""
    owner: str = field(default="", compare=False)
    updated_ms: int = field(default=0, compare=False)
    # Pass it to `save_search` or `delete_saved_search` to detect a concurrent change.
    revision: int = field(default=0, compare=False)

    def __post_init__(self) -> None:
        make_tuple(self, "topics")
        make_time_text(self, "since")
        make_time_text(self, "until")


def make_time_text(item: object, name: str) -> None:
    """The cluster stores a time as text, in which an age remains relative."""
    object.__setattr__(item, name, stored_time_text(name, getattr(item, name)))


def make_tuple(item: object, name: str) -> None:
    """A single string stands for one entry, and not for its characters."""
    entries = getattr(item, name)
    object.__setattr__(item, name, (entries,) if isinstance(entries, str) else tuple(entries))
