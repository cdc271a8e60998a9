"""The searches that log stores are compared by, and their correct answers."""

from collections import Counter
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any, NamedTuple

from millstream import search, search_counts
from tools.benchmarks.search.lines import BUCKET_MS, RARE_LITERAL, Facts

TRACE_ID = "a trace ID"
HISTOGRAM = "histogram by level"

#: The number of hits, or each group's count or p95. A time bucket precedes a group's values.
Answer = int | Mapping[Any, Any]
# The tolerance also suits VictoriaLogs, which estimates percentiles from a sample.
_TOLERANCE = 0.1


@dataclass(eq=False)
class _Near:
    """Equals the estimates of a number."""

    number: float

    def __eq__(self, other: Any) -> bool:
        return bool(abs(other - self.number) <= _TOLERANCE * self.number)


class Question(NamedTuple):
    """A search, in Millstream's query language and in that of VictoriaLogs."""

    query: str
    logsql: str
    answer: Answer
    #: The goal, as a multiple of the time of ``grep -F``.
    times_grep: float
    by: tuple[str, ...] = ()
    every_ms: int | None = None
    #: The field whose 95th percentile replaces the count.
    p95_of: str = ""


def questions_about(facts: Facts, turn: int) -> dict[str, Question]:
    """Return the searches by name. Turns use different IDs, whose false candidates differ."""
    trace_id, request_id, lines = facts.requests[turn % len(facts.requests)]
    errors = Counter((service,) for _, service in facts.errors)
    p95s = {(path,): _Near(_p95(durations)) for path, durations in facts.durations.items()}
    return {
        TRACE_ID: Question(trace_id, f"trace_id:={trace_id}", lines, 0.4),
        "a rare word": Question(RARE_LITERAL, RARE_LITERAL, 1, 0.4),
        "`request_id=` with 8 characters": Question(
            f"request_id={request_id}", f"request_id:={request_id}", lines, 0.5
        ),
        "errors, counted by service": Question(
            "level=error", "level:=ERROR", errors, 0.5, ("service",)
        ),
        HISTOGRAM: Question("", "*", facts.histogram, 0.5, ("level",), BUCKET_MS),
        "one service, counted by path and status": Question(
            "service=gateway", "service:=gateway", facts.responses, 2, ("path", "status")
        ),
        "p95 by path": Question(
            "service=gateway", "service:=gateway", p95s, 2, ("path",), p95_of="duration_ms"
        ),
    }


def _p95(frequencies: Counter[int]) -> int:
    return sorted(frequencies.elements())[(95 * frequencies.total() - 1) // 100]


def ask(address: str, topic: str, question: Question, **options: Any) -> Answer:
    """Search with the SDK."""
    options["bootstrap_servers"] = address
    if not question.by:
        return len(list(search(topic, question.query, **options)))
    if question.p95_of:
        name = f"p95({question.p95_of})"
        groups = search_counts(topic, question.query, by=question.by, stats=name, **options)
        return {group.values: group.stats[name] for group in groups}
    every_ms = question.every_ms
    return {
        (group.bucket_start_ms, *group.values) if every_ms else group.values: group.count
        for group in search_counts(topic, question.query, by=question.by, every=every_ms, **options)
    }
