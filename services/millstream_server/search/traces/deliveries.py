"""Derives the waits and attempts of consumers whose spans do not state them. No I/O."""

from collections.abc import Iterator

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
