"""The arguments of a queue's consumer, and the changes of the queue that they ask for. No I/O."""

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field, fields
from enum import Enum

from millstream._client.config import SYNONYMS, QueueConsumerConfig
from millstream._client.durations import Duration, duration_ms
from millstream._errors import InvalidConfigError, InvalidRequestError, PermissionDeniedError
from millstream._handlers.retries import RetryDelays, check_attempts, check_delays
from millstream.record.dead_letters import default_dead_letter_topic
from millstream.record.queue_headers import HIDDEN_TOPIC
from millstream.shared.wording import similar
from millstream.v1 import queue_service_pb2 as pb

# The coordinator's limits, which its errors state with other names and units.
_LOCK_MS_MIN, _LOCK_MS_MAX = 1_000, 3_600_000
_PRIORITIES = range(-(1 << 31), 1 << 31)
_ARGUMENTS = (
    "group",
    "priorities",
    "dead_letters",
    "max_attempts",
    "lock_duration",
    "max_processing_time",
    "retry_delay",
    "retry_delay_max",
)
_MISTAKES = {
    "group_id": "write group= instead of group_id= to name the queue",
    "retries": "retries does not apply to jobs: set max_attempts. To limit the retries of network "
    'requests, pass config={"retries": N}',
    "max_retries": "write max_attempts= instead of max_retries=; it includes the first attempt",
    "concurrency": "concurrency is an argument of process()",
}


class Default(Enum):
    """The value of an argument that was not given, where None has another meaning."""

    DEAD_LETTERS = "TOPIC.failed"

    def __repr__(self) -> str:
        return f"<{self.value}>"


@dataclass(frozen=True, slots=True)
class QueueArguments:
    """The checked arguments."""

    topics: tuple[str, ...]
    group: str
    dead_letters: str | Default | None
    # The queue's settings that were given, by Kafka's names.
    settings: dict[str, str]
    processing_ms_max: int | None
    retry_delays: RetryDelays
    # By topic.
    priorities: dict[str, int] = field(default_factory=dict)

    def changes(
        self, queue: pb.Queue, topics: Sequence[str], *, names_default: bool
    ) -> pb.ConfigureQueueRequest | None:
        """Return the request that applies the arguments to a queue, or None if it has them already.

        Defaults never replace an earlier choice, which includes that of no dead-letter topic.
        The default dead-letter topic is left to the server, unless ``names_default`` is true.
        """
        request = pb.ConfigureQueueRequest(group_id=self.group)
        own = {setting.name: setting.value for setting in queue.settings if not setting.is_default}
        for name, value in self.settings.items():
            if own.get(name) != value:
                request.settings[name] = value
        for topic in topics:
            chosen = queue.dead_letter_topics.get(topic)
            if isinstance(self.dead_letters, Default):
                if chosen is None and names_default:
                    request.dead_letter_topics[topic] = default_dead_letter_topic(topic)
            elif chosen != (wanted := self.dead_letters or ""):
                request.dead_letter_topics[topic] = wanted
        return request if request.settings or request.dead_letter_topics else None

    def kept_dead_letter_topics(self, queue: pb.Queue) -> dict[str, str]:
        """Return the visible dead-letter topics that ``changes`` keeps, by source topic."""
        return {
            topic: name
            for topic in self.topics
            if (name := queue.dead_letter_topics.get(topic, "")) not in ("", HIDDEN_TOPIC)
            and self.dead_letters in (Default.DEAD_LETTERS, name)
        }

    def explained(
        self, error: PermissionDeniedError, request: pb.ConfigureQueueRequest
    ) -> PermissionDeniedError:
        """Return the error of a denied request, with advice if it concerns a dead-letter topic."""
        name = error.details.get("resource")
        if not name or name not in request.dead_letter_topics.values():
            return error
        kind = "default " if isinstance(self.dead_letters, Default) else ""
        return PermissionDeniedError(
            f"{error.message}. This is the queue's {kind}dead-letter topic, which keeps the jobs "
            "that fail for good. Grant this worker WRITE and CREATE on it, or let an administrator "
            f"run `millstream queue alter {self.group} --dead-letters TOPIC={name}` once, or pass "
            "dead_letters=None to discard such jobs",
            details=error.details,
        )


def check_option_names(names: Iterable[str]) -> None:
    """Raise InvalidConfigError for a keyword that was probably meant as an argument of the queue.

    ``QueueConsumerConfig`` reports the other unknown keywords.
    """
    settings = [*(one.name for one in fields(QueueConsumerConfig)), *SYNONYMS]
    for name in names:
        if name in _MISTAKES:
            raise InvalidConfigError(_MISTAKES[name])
        nearest = similar(name, [*_ARGUMENTS, *settings], similarity=0.7)
        if nearest and nearest[0] in _ARGUMENTS:
            raise InvalidConfigError(f"unknown argument {name!r}; did you mean {nearest[0]}?")


def check_arguments(
    topics: str | Sequence[str],
    group: str,
    *,
    dead_letters: str | Default | None,
    max_attempts: int | None,
    lock_duration: Duration | None,
    max_processing_time: Duration | None,
    retry_delay: Duration,
    retry_delay_max: Duration,
    priorities: Mapping[str, int] | None = None,
) -> QueueArguments:
    """Check and convert the arguments of a consumer. Raises InvalidRequestError."""
    names = tuple(dict.fromkeys(topics)) if isinstance(topics, list | tuple | set) else (topics,)
    checked = tuple(name for name in names if name and isinstance(name, str))
    if not names or checked != names:
        raise InvalidRequestError(f"topics must be a name or a list of names, not {topics!r}")
    if not (group and isinstance(group, str)):
        raise InvalidRequestError(f"group must be the name of the queue, not {group!r}")
    if dead_letters == "" or not isinstance(dead_letters, str | Default | None):
        raise InvalidRequestError(
            f"dead_letters must name a topic, or be None to discard them, not {dead_letters!r}"
        )
    if dead_letters in checked:
        raise InvalidRequestError(
            f"dead_letters must not be {dead_letters!r}, which the queue reads: a failing job "
            "would be retried forever"
        )
    settings = {}
    if max_attempts is not None:
        settings["share.delivery.count.limit"] = str(check_attempts(max_attempts))
    if lock_duration is not None:
        lock_ms = duration_ms("lock_duration", lock_duration)
        if not _LOCK_MS_MIN <= lock_ms <= _LOCK_MS_MAX:
            raise InvalidRequestError(
                f"lock_duration must be from 1 second to 1 hour, not {lock_ms / 1000:g} seconds"
            )
        settings["share.record.lock.duration.ms"] = str(lock_ms)
    processing_ms_max = None
    if max_processing_time is not None:
        processing_ms_max = duration_ms("max_processing_time", max_processing_time)
        if not processing_ms_max:
            raise InvalidRequestError("max_processing_time must be positive, or None for no limit")
    return QueueArguments(
        checked,
        group,
        dead_letters,
        settings,
        processing_ms_max,
        check_delays(retry_delay, retry_delay_max),
        {} if priorities is None else _check_priorities(priorities, checked),
    )


def _check_priorities(priorities: Mapping[str, int], topics: Sequence[str]) -> dict[str, int]:
    if not isinstance(priorities, Mapping):
        raise InvalidRequestError(f"priorities must map topics to numbers, not {priorities!r}")
    for topic, priority in priorities.items():
        if topic not in topics:
            raise InvalidRequestError(f"priorities names {topic!r}, which is not one of the topics")
        is_number = isinstance(priority, int) and not isinstance(priority, bool)
        if not is_number or int(priority) not in _PRIORITIES:
            raise InvalidRequestError(
                f"priorities[{topic!r}] must be a whole number of 32 bits, not {priority!r}"
            )
    return dict(priorities)
