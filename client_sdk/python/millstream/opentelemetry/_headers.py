"""Reads and writes the trace context in a record's headers, through the global propagator."""

from collections.abc import Iterable

from opentelemetry import propagate, trace
from opentelemetry.context import Context
from opentelemetry.trace import SpanContext

Pairs = Iterable[tuple[str, bytes | None]]


def extract(headers: Pairs, base: Context) -> Context:
    """Return ``base`` with the span and the baggage of these headers, if they have any."""
    fields = propagate.get_global_textmap().fields if headers else ()
    names = set(map(str.lower, fields))
    carrier = {
        name.lower(): value.decode(errors="replace")
        for name, value in headers
        if value and name.lower() in names
    }
    return propagate.extract(carrier, base) if carrier else base


def span_in(context: Context) -> SpanContext:
    """Return the ids of a context's span. They are invalid if it has none."""
    return trace.get_current_span(context).get_span_context()


def producer_of(headers: Pairs) -> SpanContext:
    """Return the ids of the span that these headers name. They are invalid if there is none."""
    return span_in(extract(headers, Context()))


def headers_of(context: Context) -> dict[str, bytes]:
    """Return the headers that carry a context."""
    carrier: dict[str, str] = {}
    propagate.inject(carrier, context)
    return {name.lower(): value.encode() for name, value in carrier.items()}


def merge(headers: Pairs, added: dict[str, bytes]) -> list[tuple[str, bytes | None]]:
    """Return a copy of the headers, in which ``added`` replaces those of the same names."""
    return [*(pair for pair in headers if pair[0].lower() not in added), *added.items()]
