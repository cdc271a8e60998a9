"""Turns the patterns of errors into problems. No I/O."""

from collections.abc import Iterator

from millstream.shared.wording import counted
from millstream.v1 import search_patterns_pb2 as pb
from millstream_protocol.v1.partition_search_service_pb2 import SearchSpanRequest, SignatureCount
from millstream_server.logs.patterns.clustering import Steps
from millstream_server.logs.patterns.problems import MAY_BE_ERROR, problem_of
from millstream_server.logs.patterns.signatures import Signature
from millstream_server.search.language.parser import with_condition
from millstream_server.search.results.patterns.conditions import PatternGroup
from millstream_server.search.results.patterns.links import LinkedLines, TraceLinks
from millstream_server.search.results.patterns.table import SignatureTable
from millstream_server.search.results.patterns.tally import (
    SERVICES_MAX,
    VERSIONS_MAX,
    SignatureTally,
)
from millstream_server.search.terms.templates import template_condition

_SHARE_OF_LINKS = 0.5
SHARE_OF_SIGNATURES = 0.25

Groups = list[tuple[PatternGroup, SignatureTally]]


class Problems:
    """The part of a ``PatternListing`` that only a listing of problems has."""

    def __init__(self, memory_bytes: int, new_since_ms: int | None) -> None:
        #: An entry has two tallies and its versions, so it takes twice the usual memory.
        self.table = SignatureTable(int(memory_bytes * SHARE_OF_SIGNATURES))
        self._links = TraceLinks(int(memory_bytes * _SHARE_OF_LINKS), new_since_ms)
        self._new_since_ms = new_since_ms
        # By the first signature of each pattern.
        self._groups: dict[Signature, PatternGroup] = {}
        self._linked: dict[Signature, LinkedLines] = {}
        #: The number of lines in all problems and consequences, after ``select``.
        self.listed_lines = 0

    @property
    def unlinked_lines(self) -> int:
        """The value of ``PatternSummary.unlinked_lines``."""
        return self._links.cut_lines

    def ask(self, request: SearchSpanRequest) -> None:
        """Ask a scan for its errors."""
        request.signatures.for_problems = True
        request.query = with_condition(request.query, MAY_BE_ERROR)

    def add(self, signature: Signature, count: SignatureCount) -> Steps[None]:
        """Add the lines with a signature of errors."""
        problem = problem_of(signature)
        yield from self.table.add(problem, (yield from self._links.add(problem, count)))

    def select(self, groups: Groups) -> Steps[Groups]:
        """Return the patterns that are problems, with the tallies of their own lines."""
        firsts = {}
        for group, _ in groups:
            first = group.members[0]
            firsts.update(dict.fromkeys(group.members, first))
            if first.is_exception:
                term = template_condition(first.text, is_exact=True)
                self._groups[first] = group._replace(condition=f"{MAY_BE_ERROR} {term}")
            else:
                self._groups[first] = group
            yield
        entry_for = self.table.entry_for
        linked = yield from self._links.resolve(lambda each: firsts.get(entry_for(each)))
        problems = []
        for group, whole in groups:
            first = group.members[0]
            lines = self._linked[first] = linked[first]
            tally = yield from lines.with_loose(whole, self._new_since_ms)
            if tally is not None:
                problems.append((self._groups[first], tally))
                self.listed_lines += tally.count + lines.consequences.total()
            yield
        return problems

    def occurrences(self, group: PatternGroup) -> int:
        """Return the value of ``Problem.occurrences``."""
        return self._linked[group.members[0]].occurrences

    def message(self, group: PatternGroup, tally: SignatureTally, prefix: str) -> pb.Problem:
        """Return the details of a problem. ``prefix`` precedes the conditions in its queries."""
        first = group.members[0]
        versions = list(tally.versions or ())
        services = list(tally.services or ())
        problem = pb.Problem(
            occurrences=self.occurrences(group),
            versions=versions[:VERSIONS_MAX],
            has_more_versions=len(versions) > VERSIONS_MAX,
            services=services[:SERVICES_MAX],
            has_more_services=len(services) > SERVICES_MAX,
            place=first.place,
        )
        if chain := first.exceptions:
            problem.exception_type = chain[0].type
        counts = self._linked[first].consequences
        for pattern in sorted(counts, key=lambda pattern: (-counts[pattern], pattern)):
            other = self._groups[pattern]
            problem.consequences.add(
                template=other.template,
                level=pattern.level,
                count=counts[pattern],
                query=prefix + other.condition,
                condition=other.condition,
            )
        return problem

    def warnings(self) -> Iterator[str]:
        """Yield the reasons why errors could not be linked."""
        if self._links.cut_lines:
            yield (
                f"The result was cut: the traces of {counted(self._links.cut_lines, 'error')} did "
                "not fit into the broker's memory. A request may count more than once, and a "
                "consequence may look like a problem. Narrow the query or the time range."
            )
