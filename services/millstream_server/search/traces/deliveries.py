"""Derives the waits and attempts of consumers whose spans do not state them. No I/O."""

from collections.abc import Iterable, Iterator
from operator import attrgetter

from millstream_server.search.traces.rows import Row


def describe_deliveries(parent: Row) -> Iterator[None]:
    """Complete the consumers' spans below a producer's span.

    A producer's span can also cover several records, and several groups can read each of them. A
    span is therefore a further attempt only if the same work has failed before.
    """
    if parent.span_kind != "producer":
        return
    latest: dict[tuple[str, str, str], Row] = {}
    for child in parent.children:
        if child.span_kind != "consumer":
            continue
        if child.waited_ns is None:
            child.waited_ns = max(0, child.start_ns - parent.end_ns)
        work = (child.service, child.text, child.message_id)
        previous = latest.get(work)
        if not child.attempt:
            child.attempt = previous.attempt + 1 if previous and previous.has_failed else 1
        latest[work] = child
        yield


def set_idle_times(spans: Iterable[Row], start_ns: int) -> Iterator[None]:
    """Set ``idle_ns`` in the spans of a trace that starts at ``start_ns``. It excludes the time
    before the trace, and the service's work on earlier attempts or records of the same send."""
    busy_until_ns: dict[tuple[str, str], int] = {}
    waiting = (span for span in spans if span.waited_ns is not None)
    for span in sorted(waiting, key=attrgetter("start_ns")):
        consumer = (span.parent_id, span.service)
        free_ns = busy_until_ns.get(consumer, start_ns)
        span.idle_ns = max(0, min(span.waited_ns or 0, span.start_ns - free_ns))
        busy_until_ns[consumer] = max(free_ns, span.end_ns)
        yield
