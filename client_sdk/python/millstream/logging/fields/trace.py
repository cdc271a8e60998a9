"""Finds the active OpenTelemetry span, without importing OpenTelemetry."""

import sys


def trace_fields() -> dict[str, str]:
    """Return ``trace_id`` and ``span_id``, or no fields if the caller is not in a span."""
    trace = sys.modules.get("opentelemetry.trace")
    if trace is None:
        return {}
    try:
        span = trace.get_current_span().get_span_context()
        if span.is_valid:
            return {"trace_id": f"{span.trace_id:032x}", "span_id": f"{span.span_id:016x}"}
    except Exception:  # noqa: BLE001 - the module may be half imported, or a mock
        pass
    return {}
