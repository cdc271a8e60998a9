"""Links the spans of a trace to their parents, whatever ids their senders have written. No I/O."""

from collections.abc import Iterator, Sequence

from millstream.shared.wording import counted
from millstream_server.search.traces.rows import MISSING_SPAN, SPAN, Row


class SpanForest:
    """The spans of a trace, with a placeholder for each span that is named but was not found."""

    def __init__(self) -> None:
        #: The stored spans without duplicates, in the order of their starts.
        self.spans: list[Row] = []
        self.roots: list[Row] = []
        self.missing: dict[str, Row] = {}
        self._by_id: dict[str, Row] = {}
        self._by_id_and_service: dict[tuple[str, str], Row] = {}
        self._clients: dict[str, Row] = {}
        self._duplicates = 0
        self._reused_ids = 0
        self._cycles = 0

    def link(self, spans: Sequence[Row]) -> Iterator[None]:
        """Build the forest from spans in the order of their starts. Children keep that order."""
        yield from self._add_distinct(spans)
        parents: dict[Row, Row] = {}
        for span in self.spans:
            # Zipkin gives both sides of a call one id.
            if span.span_kind == "server" and span.span_id in self._clients:
                parents[span] = self._clients[span.span_id]
            elif span.parent_id:
                parents[span] = self.span_named(span.parent_id, span)
            yield
        yield from self._break_cycles(parents)
        for span in self.spans:
            siblings = parents[span].children if span in parents else self.roots
            siblings.append(span)
            yield

    def span_named(self, span_id: str, child: Row) -> Row:
        """Return the span that a row names, or its placeholder. If several spans have the id, that
        of the row's own service is meant."""
        found = self._by_id_and_service.get((span_id, child.service)) or self._by_id.get(span_id)
        if found is not None:
            return found
        if span_id not in self.missing:
            placeholder = Row(MISSING_SPAN, child.start_ns, span_id=span_id, text="missing span")
            self.missing[span_id] = placeholder
            self.roots.append(placeholder)
        return self.missing[span_id]

    def _add_distinct(self, spans: Sequence[Row]) -> Iterator[None]:
        distinct: dict[tuple[str, str, str, str, int], Row] = {}
        for span in spans:
            distinct[span.span_id, span.span_kind, span.service, span.text, span.start_ns] = span
            yield
        self.spans = list(distinct.values())
        self._duplicates = len(spans) - len(distinct)
        for span in self.spans:
            earlier = self._by_id.get(span.span_id)
            if earlier and {earlier.span_kind, span.span_kind} != {"client", "server"}:
                self._reused_ids += 1
            if span.span_kind == "client":
                self._clients.setdefault(span.span_id, span)
            # The children of a shared id belong to the server's side.
            if span.span_kind == "server":
                self._by_id[span.span_id] = span
                self._by_id_and_service[span.span_id, span.service] = span
            else:
                self._by_id.setdefault(span.span_id, span)
                self._by_id_and_service.setdefault((span.span_id, span.service), span)
            yield

    def _break_cycles(self, parents: dict[Row, Row]) -> Iterator[None]:
        """Make the earliest span of each cycle a root."""
        reached_from: dict[Row, Row] = {}
        for first in self.spans:
            path = []
            span = first
            while span in parents and span not in reached_from:
                reached_from[span] = first
                path.append(span)
                span = parents[span]
                yield
            if reached_from.get(span) is first:
                cycle = path[path.index(span) :]
                del parents[min(cycle, key=lambda member: member.start_ns)]
                self._cycles += 1

    def notes(self) -> Iterator[str]:
        """Yield a sentence about each kind of defect."""
        if self.missing:
            yield (
                f"Missing: {counted(len(self.missing), 'span')} that other rows name as their "
                "parent. Such a span may be the slowest step. It arrives only after it ends, "
                "and the time range, sampling, a crash or the retention can exclude it."
            )
        if self._duplicates:
            yield f"Left out: {counted(self._duplicates, 'duplicate span')}."
        if self._reused_ids:
            yield (
                f"Found {counted(self._reused_ids, 'span')} with the id of another span, so some "
                "rows may be under the wrong parent."
            )
        if self._cycles:
            yield (
                f"Found {counted(self._cycles, 'cycle')} among the parents. The earliest span of "
                "a cycle is shown as a root."
            )
        stored_roots = sum(root.kind == SPAN for root in self.roots) - self._cycles
        if stored_roots > 1:
            yield f"The trace has {stored_roots:,} root spans."
