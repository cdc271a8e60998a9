"""The routes with which Grafana's Logs Drilldown discovers services, labels, fields and patterns.

Loki wraps only some of their responses in ``status`` and ``data``, and Grafana expects the same.

The volumes are the bytes of the selected lines, for each value of the selector's labels or of
``targetLabels``. Volumes, labels and patterns cover all selected lines, whereas the detected fields
come from the newest ``line_limit`` lines.
"""

import asyncio
from collections.abc import Mapping

from msgspec.json import encode

from millstream_server.logs.fields.loki.streams import DETECTED_LEVEL, SERVICE_LABELS
from millstream_server.search.logql.calls import lists
from millstream_server.search.logql.calls.checks import check_queries
from millstream_server.search.logql.calls.context import QueryContext
from millstream_server.search.logql.calls.detected_fields import DetectedField, FieldDetector
from millstream_server.search.logql.calls.lines import sample_lines
from millstream_server.search.logql.calls.patterns import list_line_patterns
from millstream_server.search.logql.calls.probing import pushed_topic_warnings
from millstream_server.search.logql.vectors.volumes import (
    VolumeQuery,
    total_volumes,
    volumes_over_time,
)
from millstream_server.search.loki import encoding
from millstream_server.search.loki.encoding import Parts
from millstream_server.search.loki.parameters import LIMIT_MAX, Parameters

_DEFAULT_FIELD_LIMIT = 1000
_DEFAULT_LINE_LIMIT = 1000


async def limits(context: QueryContext, parameters: Parameters) -> Parts:
    """Serve ``drilldown-limits``, from which Drilldown learns which features it may use."""
    settings = {
        "volume_enabled": True,
        "discover_log_levels": True,
        "discover_service_name": SERVICE_LABELS,
        "max_entries_limit_per_query": LIMIT_MAX,
        # Patterns are available for as long as their lines are.
        "pattern_persistence_enabled": True,
        # Drilldown would otherwise query the streams `__aggregated_metric__`, which do not exist.
        "metric_aggregation_enabled": False,
    }
    response = {"limits": settings, "pattern_ingester_enabled": True, "version": encoding.VERSION}
    return iter([encode(response)])


async def volume(context: QueryContext, parameters: Parameters) -> Parts:
    """Serve ``index/volume``."""
    query = _volume_query(parameters)
    times = parameters.times_ns()
    warnings = await check_queries(context, query.selector)
    series, omissions = await total_volumes(context, query, times)
    warnings += await pushed_topic_warnings(context, times, query.selector)
    data = encoding.result(b"vector", encoding.vector(series, times.stop))
    return encoding.wrapped(data, warnings + omissions + context.notes)


async def volume_range(context: QueryContext, parameters: Parameters) -> Parts:
    """Serve ``index/volume_range``."""
    query = _volume_query(parameters)
    times = parameters.times_ns()
    steps_ns = parameters.steps_ns()
    warnings = await check_queries(context, query.selector)
    series, omissions = await volumes_over_time(context, query, times, steps_ns)
    warnings += await pushed_topic_warnings(context, times, query.selector)
    data = encoding.result(b"matrix", encoding.matrix(series))
    return encoding.wrapped(data, warnings + omissions + context.notes)


async def detected_labels(context: QueryContext, parameters: Parameters) -> Parts:
    """Serve ``detected_labels``. Drilldown expects ``detected_level`` among the fields."""
    selector = parameters.selectors("query")[0]
    times = parameters.times_ns()
    warnings = await check_queries(context, selector)
    counts = await lists.label_cardinalities(context, selector, times)
    warnings += await pushed_topic_warnings(context, times, selector)
    warnings += context.scan_notes
    labels = (
        encode({"label": name, "cardinality": counts[name]})
        for name in sorted(counts)
        if name != DETECTED_LEVEL
    )
    return encoding.unwrapped("detectedLabels", labels, warnings)


async def detected_fields(context: QueryContext, parameters: Parameters) -> Parts:
    """Serve ``detected_fields``."""
    limit = _field_limit(parameters)
    detector = FieldDetector(limit)
    warnings = await _detect(context, parameters, detector)
    fields = (_encoded_field(name, detector.fields[name]) for name in sorted(detector.fields))
    return encoding.unwrapped("fields", fields, warnings, limit=limit)


async def detected_field_values(name: str, context: QueryContext, parameters: Parameters) -> Parts:
    """Serve ``detected_field/NAME/values``."""
    limit = _field_limit(parameters)
    if name == DETECTED_LEVEL:
        # Drilldown offers these values in its filter for levels. A sample would miss a rare error.
        query = parameters.log_query()
        times = parameters.times_ns()
        warnings = await check_queries(context, query)
        values = await lists.label_values(context, name, query, times)
        warnings += await pushed_topic_warnings(context, times, query)
        warnings += context.scan_notes
    else:
        detector = FieldDetector(1, wanted=name)
        warnings = await _detect(context, parameters, detector)
        values = sorted(detector.fields.get(name, DetectedField()).values)
    if len(values) > limit:
        warnings.append(f"The field has more than {limit:,} values. Raise the limit.")
    return encoding.unwrapped("values", map(encode, values[:limit]), warnings, limit=limit)


async def patterns(context: QueryContext, parameters: Parameters) -> Parts:
    """Serve ``patterns``."""
    selector = parameters.bare_selector()
    times = parameters.times_ns()
    step_ns = parameters.duration_ns("step", 0)
    warnings = await check_queries(context, selector)
    found, omissions = await list_line_patterns(context, selector, times, step_ns)
    warnings += await pushed_topic_warnings(context, times, selector)
    data = encoding.array(encode(pattern._asdict()) for pattern in found)
    return encoding.wrapped(data, warnings + omissions + context.notes)


def _volume_query(parameters: Parameters) -> VolumeQuery:
    return VolumeQuery(
        parameters.bare_selector(),
        parameters.names("targetLabels"),
        by_label_name=parameters.choice("aggregateBy", "series", "labels") == "labels",
        limit=parameters.limit(),
    )


def _field_limit(parameters: Parameters) -> int:
    """Return ``limit``, whose older name is ``field_limit``."""
    return parameters.limit("limit", parameters.limit("field_limit", _DEFAULT_FIELD_LIMIT))


async def _detect(
    context: QueryContext, parameters: Parameters, detector: FieldDetector
) -> list[str]:
    """Pass the newest lines of the query to a detector, and return warnings."""
    query = parameters.log_query()
    times = parameters.times_ns()
    line_limit = parameters.limit("line_limit", _DEFAULT_LINE_LIMIT)
    warnings = await check_queries(context, query)
    entries = await sample_lines(context, query, times, limit=line_limit)
    warnings += await pushed_topic_warnings(context, times, query)
    for entry in entries:
        detector.add(entry)
        await asyncio.sleep(0)
    return [*warnings, *detector.warnings(), *context.scan_notes]


def _encoded_field(name: str, field: DetectedField) -> bytes:
    path: Mapping[str, object] = {"jsonPath": field.json_path} if field.json_path else {}
    return encode(
        {
            "label": name,
            "type": field.type,
            "cardinality": len(field.values),
            "parsers": sorted(field.parsers) or None,
            **path,
        }
    )
