"""The searches that log stores are compared by, and their correct answers."""

from collections import Counter
from collections.abc import Mapping
from typing import Any, NamedTuple

from millstream import search, search_counts
from tools.benchmarks.search.lines import BUCKET_MS, RARE_LITERAL, Facts

TRACE_ID = "a trace ID"
HISTOGRAM = "histogram by level"

#: The number of hits, or the count of each group. A time bucket precedes a group's values.
Answer = int | Mapping[Any, int]


class Question(NamedTuple):
    """A search, in Millstream's query language and in that of VictoriaLogs."""

    query: str
    logsql: str
    answer: Answer
    #: The goal, as a multiple of the time of ``grep -F``.
    times_grep: float
    by: tuple[str, ...] = ()
    every_ms: int | None = None


def questions_about(facts: Facts, turn: int) -> dict[str, Question]:
    """Return the searches by name. Turns use different IDs, whose false candidates differ."""
    trace_id, request_id, lines = facts.requests[turn % len(facts.requests)]
    errors = Counter((service,) for _, service in facts.errors)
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
    }


def ask(address: str, topic: str, question: Question, **options: Any) -> Answer:
    """Search with the SDK."""
    options["bootstrap_servers"] = address
    if not question.by:
        return len(list(search(topic, question.query, **options)))
    every_ms = question.every_ms
    return {
        (group.bucket_start_ms, *group.values) if every_ms else group.values: group.count
        for group in search_counts(topic, question.query, by=question.by, every=every_ms, **options)
    }
