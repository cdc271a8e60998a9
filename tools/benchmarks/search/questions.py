"""The searches that log stores are compared by, and those of the uniform JSON lines."""

from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Any, NamedTuple

from tools.benchmarks.search.lines import BUCKET_MS, FIELD_QUERY, RARE_LITERAL, SHORT_WORD, Facts
from tools.benchmarks.search.results import (
    P95,
    Answer,
    GroupCounts,
    Hits,
    LevelHistogram,
    Result,
    TotalCount,
)

TRACE_ID = "a trace ID"
HISTOGRAM = "histogram by level"
NEWEST = "the newest 100 lines"
PATTERNS = "patterns"
BARE_REGEX = "a regular expression without a literal"

# Millstream's percentiles are accurate to 1% of the value.
_VALUE_TOLERANCE = 0.011
# VictoriaLogs takes percentiles from a sample, so their rank is inaccurate instead.
_LOGSQL_PERCENTILES = (92, 98)


@dataclass(eq=False)
class _Between:
    """Equals the numbers from ``low`` to ``high``."""

    low: float
    high: float

    def __eq__(self, other: Any) -> bool:
        return other is not None and bool(self.low <= other <= self.high)


class Question(NamedTuple):
    """A search, in Millstream's query language and in that of VictoriaLogs."""

    query: str
    #: None if VictoriaLogs cannot answer the question.
    logsql: str | None
    result: Result
    answer: Answer
    #: The answer of VictoriaLogs, if it is another one.
    logsql_answer: Answer | None = None
    #: The goal, as a multiple of the time of ``grep -F``.
    times_grep: float | None = None


def ask(address: str, topics: str, question: Question, **options: Any) -> Answer:
    """Search with the SDK."""
    return question.result.from_millstream(
        topics, question.query, bootstrap_servers=address, **options
    )


def p95_question(
    query: str, logsql: str, result: P95, frequencies: Mapping[Any, Counter[Any]]
) -> Question:
    """Return a question that accepts both stores' estimates. ``frequencies`` counts the values of
    each group."""
    answer = {}
    logsql_answer = {}
    for group, counts in frequencies.items():
        values = sorted(counts.elements())
        p95 = _percentile(values, 95)
        answer[group] = _Between(p95 * (1 - _VALUE_TOLERANCE), p95 * (1 + _VALUE_TOLERANCE))
        logsql_answer[group] = _Between(*(_percentile(values, at) for at in _LOGSQL_PERCENTILES))
    return Question(query, logsql, result, answer, logsql_answer)


def _percentile(ascending: Sequence[float], percent: int) -> float:
    return ascending[(percent * len(ascending) - 1) // 100]


def questions_about(facts: Facts, turn: int) -> dict[str, Question]:
    """Return the searches of JSON lines that the index or the columns help, by name. Turns use
    different IDs, whose false candidates differ."""
    trace_id, request_id, lines = facts.requests[turn % len(facts.requests)]
    errors = Counter((service,) for _, service in facts.errors)
    durations = {(path,): counts for path, counts in facts.durations.items()}
    return {
        TRACE_ID: Question(trace_id, f"trace_id:={trace_id}", Hits(), lines, times_grep=0.4),
        "a rare word": Question(RARE_LITERAL, RARE_LITERAL, Hits(), 1, times_grep=0.4),
        "`request_id=` with 8 characters": Question(
            f"request_id={request_id}", f"request_id:={request_id}", Hits(), lines, times_grep=0.5
        ),
        "errors, counted by service": Question(
            "level=error", "level:=ERROR", GroupCounts(("service",)), errors, times_grep=0.5
        ),
        HISTOGRAM: Question("", "*", LevelHistogram(BUCKET_MS), facts.histogram, times_grep=0.5),
        "one service, counted by path and status": Question(
            "service=gateway",
            "service:=gateway",
            GroupCounts(("path", "status")),
            facts.responses,
            times_grep=2,
        ),
        "p95 by path": p95_question(
            "service=gateway", "service:=gateway", P95("duration_ms", ("path",)), durations
        )._replace(times_grep=2),
    }


def scanning_questions_about(facts: Facts) -> dict[str, Question]:
    """Return the searches of JSON lines that the index cannot help, by name."""
    return {
        f"`{SHORT_WORD}`, as part of any value": Question(
            SHORT_WORD, f'*:~"{SHORT_WORD}"', TotalCount(), facts.short_word_lines
        ),
        "`error` in any value": Question("error", "*:i(error)", TotalCount(), len(facts.errors)),
        # Only the line with the rare word has so long a word.
        BARE_REGEX: Question('message~"[a-z]{12}"', '~"[a-z]{12}"', TotalCount(), 1),
    }


def unsealed_questions_about(facts: Facts) -> dict[str, Question]:
    """Return the searches of JSON lines that are not sealed, by name."""
    absent_id = "5be07c41d9a3f268"
    failures = sum(count for (_, status), count in facts.responses.items() if int(status) >= 500)
    counts = (
        Question(absent_id, f"*:{absent_id}", TotalCount(), 0),
        Question(RARE_LITERAL, RARE_LITERAL, TotalCount(), 1),
        Question("level>=error", "level:=ERROR", TotalCount(), len(facts.errors)),
        Question("status>=500", "status:>=500", TotalCount(), failures),
        Question("status=500", "status:=500", TotalCount(), 0),
        Question("service=payments", "service:=payments", TotalCount(), facts.services["payments"]),
        Question(FIELD_QUERY, "service:=shop level:=ERROR", TotalCount(), facts.field_hits()),
    )
    return {
        **{f"`{question.query}`": question for question in counts},
        HISTOGRAM: Question("", "*", LevelHistogram(BUCKET_MS), facts.histogram),
    }
