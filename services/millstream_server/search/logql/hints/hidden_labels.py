"""Warns if a query uses a label that Millstream has added, and the lines have their own.

A stream with ``hostname="vm1"`` also gets ``host="vm1"``. If its lines are JSON with the requested
site in ``host``, then ``| json`` must call that field ``host_extracted``. Release 0.4.0 did so, and
``sum by (host)`` cannot change its meaning.
"""

from collections.abc import Iterator, Sequence
from functools import partial

from msgspec.structs import replace

from millstream_server.logs.line.streams import (
    ADDED_LABELS,
    DETECTED_LEVEL,
    EXPORTED_TOPIC,
    EXTRACTED,
    HOST,
    MILLSTREAM_LABELS,
    SERVICE_NAME,
    TOPIC,
    is_copied_label,
)
from millstream_server.search.logql.hints.probe import Probe
from millstream_server.search.logql.pipeline.stages import names_read
from millstream_server.search.logql.syntax import tree
from millstream_server.search.logql.syntax.printer import format_query
from millstream_server.search.logql.syntax.selections import Selection
from millstream_server.search.results.log_entries import LogEntry

_MEANINGS = {
    TOPIC: "the Millstream topic that stores a line",
    HOST: "the machine that sent a line",
    SERVICE_NAME: "the service that sent a line",
    DETECTED_LEVEL: "the level that Millstream has detected",
}
_FIELD_PARSERS = tree.Json | tree.Logfmt | tree.Unpack
# Grafana's histogram groups every query by these.
_HISTOGRAM_LABELS = {"level", DETECTED_LEVEL}


def pushed_topic_probes(query: tree.LogQuery) -> Iterator[Probe]:
    """Yield a probe for a query that selects no topic, if it may mean a pushed label ``topic``."""
    if any(map(_selects_topic, query.matchers)):
        matchers = tuple(
            replace(matcher, name=EXPORTED_TOPIC) if matcher.name == TOPIC else matcher
            for matcher in query.matchers
        )
        yield Probe(tree.LogQuery(matchers), partial(_warning_for, TOPIC))


def hidden_label_probes(selection: Selection) -> Iterator[Probe]:
    """Yield a probe for each added label that a query filters or groups by."""
    query = selection.query
    for name in ADDED_LABELS:
        stages = _stages_before_use(selection, name)
        if stages is not None and not _knows_other_name(selection, name):
            # `check_queries` warns of a topic from `json` or `logfmt` without a probe.
            omitted = tree.LabelFilter | _FIELD_PARSERS if name == TOPIC else tree.LabelFilter
            sampled = tuple(stage for stage in stages if not isinstance(stage, omitted))
            yield Probe(tree.LogQuery(query.matchers, sampled), partial(_warning_for, name))


def _selects_topic(matcher: tree.Matcher) -> bool:
    return matcher.name == TOPIC and matcher.operator in ("=", "=~")


def _stages_before_use(selection: Selection, name: str) -> Sequence[tree.Stage] | None:
    """Return the stages that precede the last use of a label, or None if that use is harmless."""
    stages = selection.query.stages
    uses = [index for index, stage in enumerate(stages) if name in names_read(stage)]
    is_grouped = name in selection.grouped and selection.grouped != _HISTOGRAM_LABELS
    before: Sequence[tree.Stage]
    if is_grouped or name == selection.unwrapped:
        # `keep` would remove the evidence.
        before = [stage for stage in stages if not isinstance(stage, tree.Keep)]
    elif uses:
        before = stages[: uses[-1]]
    else:
        return None
    if any(isinstance(stage, tree.Parser) for stage in before):
        return before
    # Only metadata or a field of a user's parser can be hidden.
    # Loki has the other two labels too, and dashboards use them often.
    is_doubtful = name in MILLSTREAM_LABELS or (name == SERVICE_NAME and bool(uses))
    return before if is_doubtful else None


def _knows_other_name(selection: Selection, name: str) -> bool:
    text = " ".join((format_query(selection.query), selection.unwrapped, *selection.grouped))
    return name + EXTRACTED in text or (name == TOPIC and EXPORTED_TOPIC in text)


def _warning_for(name: str, entry: LogEntry) -> str:
    other_name = _hidden_name(name, entry)
    if not other_name:
        return ""
    return (
        f"The label {name} is {_MEANINGS[name]}, but these lines also have their own {name}. To "
        f"filter or group by their own, use {other_name}."
    )


def _hidden_name(name: str, entry: LogEntry) -> str:
    """Return the name under which a line has its own value for an added label, if it has one."""
    stream = entry.stream
    if name not in stream:
        return ""
    if name == TOPIC:
        labels = stream | entry.metadata | entry.parsed
        names = (EXPORTED_TOPIC, TOPIC + EXTRACTED)
        return next((other for other in names if other in labels), "")
    if name == DETECTED_LEVEL or is_copied_label(name, stream):
        own = entry.metadata | entry.parsed
    elif stream.keys() <= set(ADDED_LABELS):  # The line was not pushed.
        # Its own host has replaced that of its headers, which is then metadata.
        own = entry.parsed if name == HOST else entry.metadata | entry.parsed
    else:
        return ""
    renamed = (other for other in own if other.startswith(name + EXTRACTED))
    return next((other for other in renamed if own[other] != stream[name]), "")
