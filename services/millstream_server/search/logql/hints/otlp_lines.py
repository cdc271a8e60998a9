"""Warns if a query misses lines or labels because it expects OTLP logs as Loki stores them.

On Millstream's own OTLP routes, a record becomes a line of JSON, and its resource becomes metadata.
``{k8s_namespace_name="prod"} | tool="Read"`` then needs a label and metadata that the line lacks.
The probe selects lines by what they do have, here ``{} | k8s_namespace_name="prod"``, and compares
each with the line that Loki's path would have stored.
"""

import re
from collections.abc import Iterator, Sequence
from functools import partial
from itertools import filterfalse, takewhile
from typing import Any

import msgspec

from millstream_server.logs.fields.loki.otlp_names import (
    LOKI_OTLP_PATH,
    RESOURCE_LABELS,
    attribute_pairs,
    value_text,
)
from millstream_server.logs.fields.loki.streams import ADDED_LABELS, SERVICE_NAME
from millstream_server.search.logql.hints.hidden_labels import HISTOGRAM_LABELS
from millstream_server.search.logql.hints.probe import Probe
from millstream_server.search.logql.pipeline.label_filters import acceptor_for
from millstream_server.search.logql.pipeline.processed import ERROR, ERROR_DETAILS, ProcessedLine
from millstream_server.search.logql.pipeline.stages import function_for, names_read
from millstream_server.search.logql.syntax import tree
from millstream_server.search.logql.syntax.selections import Selection
from millstream_server.search.results.log_entries import LogEntry

_WARNING = (
    "This query expects OpenTelemetry logs as Loki stores them, but the lines arrived on /v1/logs "
    "or over gRPC. Those routes store each record as JSON, and ignore X-Scope-OrgID. To get Loki's "
    f"labels and metadata, export to {LOKI_OTLP_PATH}. To query the stored lines, filter resource "
    "attributes after the selector, and use | json for fields such as attributes_NAME."
)
UNUSED_TENANT_WARNING = (
    "This tenant has no lines. OpenTelemetry logs on /v1/logs or over gRPC ignore X-Scope-OrgID, "
    f"so export them to {LOKI_OTLP_PATH}."
)
# The stages run on the event loop, so longer lines are not examined.
_LINE_LENGTH_MAX = 4096
# A line filter without these signs matches a body just as well within a line of JSON.
_BREAKS_IN_JSON = re.compile(r'["\\^$]')
_TIME_IN_NANOSECONDS = re.compile(r".*\.[0-9]{9}Z")
_BEGINS_LIKE_OTLP = tree.LineFilter("|~", (r'^\{"time": "[^"]*\.[0-9]{9}Z"',))
_COMMON_LABELS = {*ADDED_LABELS, ERROR, ERROR_DETAILS}


class _OtlpLine(msgspec.Struct, forbid_unknown_fields=True):
    """The fields of a line from Millstream's own OTLP routes."""

    message: Any
    time: str = ""
    level: str = ""
    logger: str = ""
    service: Any = None
    host: Any = None
    pid: Any = None
    exception: str = ""
    attributes: dict[str, Any] = {}
    severity_text: str = ""
    severity_number: int | None = None
    event_name: str = ""
    trace_id: str = ""
    span_id: str = ""
    trace_flags: int | None = None
    observed_time: str = ""
    dropped_attributes_count: int | None = None
    scope_version: str = ""
    scope_attributes: dict[str, Any] = {}

    def loki_metadata(self) -> dict[str, str]:
        """Return the metadata that the record and its scope have on Loki's path."""
        fields = {
            "scope_name": self.logger,
            "scope_version": self.scope_version,
            "severity_text": self.severity_text or self.level,
            "severity_number": self.severity_number,
            "event_name": self.event_name,
            "trace_id": self.trace_id,
            "span_id": self.span_id,
            "flags": self.trace_flags,
        }
        return dict(attribute_pairs(self.scope_attributes | fields | self.attributes))


def otlp_probes(selection: Selection) -> Iterator[Probe]:
    """Yield the probes for a selection, unless Loki's form could not change its result."""
    query = selection.query
    added = tuple(matcher for matcher in query.matchers if matcher.name in ADDED_LABELS)
    others = [matcher for matcher in query.matchers if matcher.name not in ADDED_LABELS]
    required = {matcher.name for matcher in others if not acceptor_for(matcher)("")}
    if not required <= RESOURCE_LABELS:
        return
    sample = tree.LogQuery(added, tuple(one for one in others if one.name in RESOURCE_LABELS))
    if required:
        # This excludes the streams from Loki's path, which have the attributes as labels.
        unlabelled = tree.LogQuery((*added, tree.Matcher(min(required), "=", "")), sample.stages)
        yield Probe(unlabelled, _warning_if_otlp)
        return
    is_one_service = any((one.name, one.operator) == (SERVICE_NAME, "=") for one in added)
    names = _names_used(selection)
    if names or any(map(_may_need_body, query.stages)):
        # The lines of other services may fill the sample.
        search = None if is_one_service else _search_for_otlp(sample, query.stages)
        yield Probe(sample, partial(_warning_for_stages, query.stages, names), search=search)


def _names_used(selection: Selection) -> set[str]:
    """Return the labels whose absence may change the result."""
    names = {selection.unwrapped, *(selection.grouped - HISTOGRAM_LABELS)}
    for stage in selection.query.stages:
        if not (isinstance(stage, tree.Matcher) and (stage.operator, stage.value) == ("=~", ".*")):
            names |= names_read(stage)
    return names - {"", *_COMMON_LABELS}


def _search_for_otlp(sample: tree.LogQuery, stages: Sequence[tree.Stage]) -> tree.LogQuery:
    """Narrow a sample to lines of OTLP. The query's first filters keep this as cheap as itself."""
    first = takewhile(lambda stage: isinstance(stage, tree.LineFilter), stages)
    filters = filterfalse(_may_need_body, first)
    return tree.LogQuery(sample.matchers, (*filters, _BEGINS_LIKE_OTLP, *sample.stages))


def _may_need_body(stage: tree.Stage) -> bool:
    if not isinstance(stage, tree.LineFilter):
        return False
    return stage.operator == "|>" or any(map(_BREAKS_IN_JSON.search, stage.values))


def _warning_if_otlp(entry: LogEntry) -> str:
    return _WARNING if _otlp_line(entry) else ""


def _warning_for_stages(stages: Sequence[tree.Stage], names: set[str], entry: LogEntry) -> str:
    line = _otlp_line(entry)
    if line is None:
        return ""
    stored = ProcessedLine(entry.line, dict(entry.stream), dict(entry.metadata))
    metadata = entry.metadata | line.loki_metadata()
    as_in_loki = ProcessedLine(value_text(line.message), dict(entry.stream), metadata)
    # The sample rarely has the value that a filter asks for, so the label's name must suffice.
    for stage in stages:
        run = function_for(stage, None)
        passes_as_stored = run(stored) is not False
        passes_in_loki = run(as_in_loki) is not False
        if isinstance(stage, tree.LineFilter) and passes_in_loki and not passes_as_stored:
            return _WARNING
    lacks_label = any(as_in_loki.get(name) and not stored.get(name) for name in names)
    return _WARNING if lacks_label else ""


def _otlp_line(entry: LogEntry) -> _OtlpLine | None:
    if len(entry.line) > _LINE_LENGTH_MAX or not entry.stream.keys() <= set(ADDED_LABELS):
        return None
    try:
        line = msgspec.json.decode(entry.line, type=_OtlpLine)
    except msgspec.DecodeError, RecursionError:
        return None
    # The logging handler writes similar lines, whose times are less precise.
    is_otlp = _TIME_IN_NANOSECONDS.fullmatch(line.time) if line.time else line.attributes
    return line if is_otlp else None
