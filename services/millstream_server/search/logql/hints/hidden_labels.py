"""Warns if a query uses a label that Millstream has added, and the lines have their own.

A stream with ``hostname="vm1"`` also gets ``host="vm1"``. If its lines are JSON with the requested
site in ``host``, then ``| json`` must call that field ``host_extracted``. ``sum by (host)``
then groups by the added label.
"""

from collections.abc import Callable, Iterator, Sequence
from functools import partial

from millstream_server.logs.fields.loki.streams import (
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
from millstream_server.search.logql.rewrites.tenant_label import without_matchers_of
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
# In JSON, in JSON within a JSON string, and in logfmt.
_KEY_ENDS = ('"', '\\"', "=")
_HAS_PUSHED_TOPIC = tree.Matcher(EXPORTED_TOPIC, "!=", "")
#: Grafana's histogram groups every query by these.
HISTOGRAM_LABELS = {"level", DETECTED_LEVEL}


def pushed_topic_probes(
    query: tree.LogQuery, matches_log_topic: Callable[[tree.Matcher], bool]
) -> Iterator[Probe]:
    """Yield a probe for each matcher of ``topic`` that names no log topic, and so may mean a pushed
    label. That label cannot simply win, because a new topic would then change the result."""
    others = without_matchers_of(TOPIC, query).matchers
    if any(matcher.name == EXPORTED_TOPIC for matcher in others):
        return
    for matcher in query.matchers:
        named = tree.Matcher(TOPIC, "=~" if "~" in matcher.operator else "=", matcher.value)
        if matcher.name == TOPIC and not matches_log_topic(named):
            pushed = (
                [tree.Matcher(EXPORTED_TOPIC, named.operator, named.value)] if named.value else []
            )
            yield Probe(
                tree.LogQuery((*others, *pushed, _HAS_PUSHED_TOPIC)), partial(_warning_for, TOPIC)
            )


def hidden_label_probes(selection: Selection) -> Iterator[Probe]:
    """Yield a probe for each added label that a query filters or groups by."""
    query = selection.query
    for name in ADDED_LABELS:
        stages = _stages_before_use(selection, name)
        if stages is not None and not _knows_other_name(selection, name):
            # `check_queries` warns of a topic from `json` or `logfmt` without a probe.
            omitted = tree.LabelFilter | _FIELD_PARSERS if name == TOPIC else tree.LabelFilter
            sampled = tuple(stage for stage in stages if not isinstance(stage, omitted))
            sample = tree.LogQuery(query.matchers, sampled)
            search = _search_for_conflict(name, sample, query.stages)
            yield Probe(sample, partial(_warning_for, name), search=search)


def _search_for_conflict(
    name: str, sample: tree.LogQuery, stages: Sequence[tree.Stage]
) -> tree.LogQuery | None:
    """Return a query for the lines that have their own value, preferably one that a filter wants.
    Returns None if no text or label could narrow that search."""
    wanted = [
        tree.Matcher(name + EXTRACTED, "=~" if "~" in matcher.operator else "=", matcher.value)
        for matcher in _matchers_in(stages)
        if matcher.name == name and matcher.value
    ]
    has_own = tree.Matcher(name + EXTRACTED, "!=", "")
    filters = (*wanted[:1], has_own)
    if any(_extracts_by_name(stage, name) for stage in sample.stages):
        return tree.LogQuery(sample.matchers, (*sample.stages, *filters))
    if any(isinstance(stage, _FIELD_PARSERS) for stage in sample.stages):
        # Only the lines that have the name as a key need to be parsed.
        keys = dict.fromkeys((name, name.replace("_", ".")))
        spelled = tree.LineFilter("|=", tuple(key + end for key in keys for end in _KEY_ENDS))
        return tree.LogQuery(sample.matchers, (spelled, *sample.stages, *filters))
    if wanted:
        return tree.LogQuery(sample.matchers, (*sample.stages, *filters))
    return tree.LogQuery((*sample.matchers, _HAS_PUSHED_TOPIC)) if name == TOPIC else None


def _extracts_by_name(stage: tree.Stage, name: str) -> bool:
    return isinstance(stage, tree.Json | tree.Logfmt) and name in dict(stage.extractions)


def _matchers_in(stages: Sequence[tree.Stage]) -> Iterator[tree.Matcher]:
    for stage in stages:
        if isinstance(stage, tree.Junction):
            yield from _matchers_in(stage.filters)
        elif isinstance(stage, tree.Matcher):
            yield stage


def _stages_before_use(selection: Selection, name: str) -> Sequence[tree.Stage] | None:
    """Return the stages that precede the last use of a label, or None if that use is harmless."""
    stages = selection.query.stages
    uses = [index for index, stage in enumerate(stages) if name in names_read(stage)]
    is_grouped = name in selection.grouped and selection.grouped != HISTOGRAM_LABELS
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
