"""The searches of a person on call, and their true answers for the fleet's lines.

VictoriaLogs finds no fields in text, so its queries extract them. It parses the JSON lines of a
Loki push when it stores them, but not those within OTLP.
"""

import json
from collections import Counter

from tools.benchmarks.search.fleet.facts import (
    CARD_NUMBER_REGEX,
    LITERAL_REGEX,
    NAMESPACE,
    SHORT_WORD,
    WHOLE_WORD,
    FleetFacts,
)
from tools.benchmarks.search.fleet.formats import RARE_KEY, RARE_PHRASE, TASK_TEXT
from tools.benchmarks.search.labeled_corpus import Sender
from tools.benchmarks.search.questions import (
    BARE_REGEX,
    PATTERNS,
    TRACE_ID,
    Question,
    p95_question,
)
from tools.benchmarks.search.results import (
    P95,
    GroupCounts,
    Hits,
    PatternLines,
    TopCounts,
    TotalCount,
)

FAILED_PATHS = "nginx's failed requests, counted by path"
ERRORS = "errors, counted by service"

_TRACES = 9
_TOP_CLIENTS = 10


def text_questions(facts: FleetFacts, sender: Sender, turn: int) -> dict[str, Question]:
    """Return the searches for text, by name. Turns use traces from all parts of the log."""
    trace = facts.traces[len(facts.traces) * (2 * (turn % _TRACES) + 1) // (2 * _TRACES)]
    trace_logsql = f"({trace.trace_id} OR trace_id:={trace.trace_id})"
    phrase = f'"{RARE_PHRASE}"'
    return {
        TRACE_ID: Question(trace.trace_id, trace_logsql, Hits(), trace.lines),
        "an IP address": Question(facts.address, f'"{facts.address}"', Hits(), facts.address_lines),
        "a rare word of three letters": Question(
            SHORT_WORD, SHORT_WORD, Hits(), facts.short_word_lines
        ),
        f"`{WHOLE_WORD}` as a whole word": Question(
            rf'message~"\b{WHOLE_WORD}\b"',
            WHOLE_WORD,
            TotalCount(),
            facts.whole_word_messages,
            logsql_answer=facts.whole_word_lines if sender is Sender.OTLP else None,
        ),
        "a rare phrase": Question(phrase, phrase, Hits(), facts.phrase_lines),
        "a regular expression with a literal": _regex(LITERAL_REGEX, facts.literal_regex_messages),
        BARE_REGEX: _regex(CARD_NUMBER_REGEX, facts.card_number_messages),
        PATTERNS: Question("", "*", PatternLines(TASK_TEXT), facts.task_lines, logsql_answer=1),
    }


def field_questions(facts: FleetFacts, sender: Sender) -> dict[str, Question]:
    """Return the searches that count by fields and labels, by name."""
    app = sender.label("app")
    unpack = f"| unpack_json fields ({RARE_KEY}) | filter" if sender is Sender.OTLP else ""
    top_clients = sorted(facts.ingress_lines_by_client.values())[-_TOP_CLIENTS:]
    route_durations = {(route,): counts for route, counts in facts.route_durations.items()}
    questions = {
        FAILED_PATHS: Question(
            "service=ingress status>=500",
            f"""{{{app}="ingress"}} | extract '] "<_> <url> <_>" <status> ' """
            "| filter status:>=500 | extract_regexp '^(?P<path>[^?]*)' from url",
            GroupCounts(("path",)),
            _groups(facts.ingress_failures_by_path),
        ),
        "nginx's top ten clients": Question(
            "service=ingress status=*",
            f'{{{app}="ingress"}} | extract "<client> - - [" | filter client:*',
            TopCounts("client", _TOP_CLIENTS),
            top_clients,
        ),
        "p95 of PostgreSQL's statements": p95_question(
            "service=orders-db",
            f'{{{app}="orders-db"}} "duration" | extract "duration: <duration_ms> ms"',
            P95("duration_ms"),
            {(): facts.statement_durations},
        ),
        "p95 by route, in logfmt": p95_question(
            "service=router route=*",
            f'{{{app}="router"}} route | unpack_logfmt fields (route, duration_ms)',
            P95("duration_ms", ("route",)),
            route_durations,
        ),
        "counts by a rare JSON key": Question(
            f"service=events {RARE_KEY}=*",
            f'{{{app}="events"}} {unpack} {RARE_KEY}:*',
            GroupCounts((RARE_KEY,)),
            _groups(facts.events_by_rare_value),
        ),
        ERRORS: Question(
            "level>=error", None, GroupCounts(("service",)), _groups(facts.errors_by_service)
        ),
    }
    if sender is not Sender.SHIP:  # Files have no labels.
        namespace = sender.label("namespace")
        questions["one namespace, counted by pod"] = Question(
            f"{namespace}={NAMESPACE}",
            f'{{{namespace}="{NAMESPACE}"}}',
            GroupCounts((sender.label("pod"),)),
            _groups(facts.namespace_lines_by_pod),
        )
    return questions


def _regex(regex: str, count: int) -> Question:
    return Question(f'message~"{regex}"', f"~{json.dumps(regex)}", TotalCount(), count)


def _groups(counts: Counter[str]) -> dict[tuple[str], int]:
    return {(value,): count for value, count in counts.items()}
