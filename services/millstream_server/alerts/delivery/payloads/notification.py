"""A notification and its destination, independent of the destination's format."""

import hashlib
from typing import Literal

import msgspec

SAMPLES_MAX = 3


class Destination(msgspec.Struct, frozen=True, kw_only=True):
    """A receiver of notifications. Its URL and headers are secrets."""

    name: str
    #: A key of ``DESTINATION_KINDS``.
    kind: str
    url: str
    # Only some kinds have the following settings. ``AlertDestination`` describes them.
    recipients: tuple[str, ...] = ()
    sender: str = ""
    body_template: str = ""
    content_type: str = ""
    headers: dict[str, str] = {}

    def __repr__(self) -> str:
        return f"Destination(name={self.name!r}, kind={self.kind!r})"


class HttpPost(msgspec.Struct, frozen=True, kw_only=True):
    """A request. Its representation omits the URL and the headers, which are secrets."""

    url: str
    body: bytes
    content_type: str = "application/json"
    headers: dict[str, str] = {}

    def __repr__(self) -> str:
        return f"HttpPost({len(self.body)} bytes)"


class SampleParts(msgspec.Struct, frozen=True, kw_only=True):
    """The parts of a structured line that are shown to people."""

    #: The level and the service.
    origin: str = ""
    message: str
    exception_type: str = ""
    exception_message: str = ""
    #: The other fields without OpenTelemetry's bookkeeping, as a JSON object.
    fields: str = ""


class NotificationSample(msgspec.Struct, frozen=True, kw_only=True):
    """A line that contributed to an alert."""

    topic: str
    partition: int
    offset: int
    timestamp_ms: int
    #: The line, or the parts of a structured line with spaces between them. Programs read this
    #: text in webhooks, so it keeps all fields.
    text: str
    parts: SampleParts | None = None


class Notification(msgspec.Struct, frozen=True, kw_only=True):
    """Reports that an alert fired or resolved. The texts are not escaped."""

    #: Identifies the transition, so a duplicate has the same id.
    id: str
    cluster: str
    rule: str
    #: The kind of the rule, ``test``, or ``error`` while the rule cannot be evaluated.
    kind: str
    status: Literal["firing", "resolved"]
    summary: str
    #: When the alert began to fire.
    started_ms: int
    #: The time of the transition.
    at_ms: int
    #: The values of the fields by which the rule groups, or the observed subject.
    group: dict[str, str] = {}
    #: The rule's own labels, such as a severity.
    labels: dict[str, str] = {}
    #: The template of a new pattern.
    pattern: str = ""
    #: For a summary of further new patterns: their templates.
    patterns: tuple[str, ...] = ()
    #: The type of the exception that all samples have.
    exception: str = ""
    description: str = ""
    count: int = 0
    value: float | None = None
    threshold: float | None = None
    #: The same in plain decimal notation, if the doubles may lack some of their digits.
    exact_value: str = ""
    exact_threshold: str = ""
    samples: tuple[NotificationSample, ...] = ()
    #: For a new pattern: a line for each other error of its requests.
    consequences: tuple[NotificationSample, ...] = ()
    link: str = ""
    #: The alert is still firing. A reminder has the status ``firing``, and an id of its own.
    is_reminder: bool = False

    @property
    def alert_id(self) -> str:
        """Identifies the alert: all firings and resolutions of a rule's group share this id."""
        identity = self.cluster, self.rule, self.kind, sorted(self.group.items())
        return hashlib.sha256(ascii(identity).encode()).hexdigest()[:16]

    @property
    def incident_id(self) -> str:
        """Identifies one firing of the alert, with its reminders and its resolution."""
        identity = self.alert_id, self.started_ms, sorted(self.labels.items())
        return hashlib.sha256(ascii(identity).encode()).hexdigest()[:32]
