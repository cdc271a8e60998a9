"""Finds the term that leaves a search without hits. No I/O.

A topic often mixes many sources, so ``level>=error service=cron`` can fail because cron's lines
have no level, although other lines do. Until the first hit, scans receive probes for such causes.
"""

from collections.abc import Iterator
from itertools import islice
from typing import NamedTuple

from millstream_metadata.exact_case import ANY_CASE, in_any_case
from millstream_protocol.v1 import partition_search_service_pb2 as pb
from millstream_server.logs.derived_fields.extractions import with_extractions
from millstream_server.logs.fields.extraction.names import KEY
from millstream_server.runtime.text.code_spans import as_code
from millstream_server.search.language.needs import Need, needs_of
from millstream_server.search.language.parser import (
    QueryError,
    extractions_in,
    parse_query,
    required_terms,
    respects_case,
)
from millstream_server.search.terms.equals import Equals
from millstream_server.search.terms.operators import Not
from millstream_server.search.terms.values import quoted_name

_QUERY_LENGTH_MAX = 300
_CAUSES_MAX = 6
# A probe may cost another pass over a chunk, so a long search probes only this much.
_PROBED_BYTES_MAX = 32 << 20
_PROBED_SCANS_MAX = 64
# An unknown value of these fields is probably a typing error.
_SOURCES = ("service", "host", "file", "container")
_OBJECT_KEYS = "key={*"
_OTHER_CASE = (
    "Some events differ from the query only in letter case. To find them, begin the query with "
    f"`{ANY_CASE}`."
)


class _Cause(NamedTuple):
    """Applies if lines match each of the ``present`` probes, and none matches ``absent``."""

    present: tuple[str, ...]
    absent: str
    predicate: str


class NoHitsDiagnosis:
    """Collects the evidence from the scans of one search."""

    def __init__(self, query: str) -> None:
        causes = islice(_causes(query), _CAUSES_MAX) if len(query) <= _QUERY_LENGTH_MAX else ()
        self._causes = [cause for cause in causes if _is_valid(cause.absent)]
        #: The probe for the events that only their letter case keeps from matching, if any can.
        self._any_case = in_any_case(query) if respects_case(parse_query(query)) else ""
        self._matched: set[str] = set()
        #: The probes that a line may match although none was found.
        self._open: set[str] = set()
        self._scans = self._bytes = 0
        #: The sentences for ``SearchProgress.hints``.
        self.hints: list[str] = []

    def ask(self, asked: pb.ProbeRequest) -> None:
        """Add the probes that no line has matched yet to the request for a scan."""
        if self._may_probe:
            probes = {probe for cause in self._causes for probe in (*cause.present, cause.absent)}
            asked.queries.extend(sorted(probes.difference(self._matched, asked.queries)))

    def ask_about_case(self, asked: pb.ProbeRequest, *, is_log_topic: bool) -> None:
        """Add the probe for other letter cases to the request for a scan that may meet events.
        These are rare in a log topic, so only there does the usual limit apply."""
        is_open = self._any_case and self._any_case not in self._matched
        if is_open and (self._may_probe or not is_log_topic):
            asked.queries.append(self._any_case)

    @property
    def _may_probe(self) -> bool:
        return self._scans < _PROBED_SCANS_MAX and self._bytes < _PROBED_BYTES_MAX

    def take(self, response: pb.SearchSpanResponse) -> None:
        """Take the result of a scan."""
        if response.hits or response.counts.groups or response.has_matches:
            self._causes = []
            self._any_case = ""
            self.hints = []
        elif response.scan_version:  # Otherwise, the chunk was only divided.
            self._scans += 1
            self._bytes += response.searched_bytes
            self._matched.update(response.probes.matched)
            self._causes = [cause for cause in self._causes if cause.absent not in self._matched]
            self._open |= {cause.absent for cause in self._causes} - set(response.probes.excluded)

    def conclude(self, *, is_complete: bool) -> None:
        """Write the hints, and stop probing. ``is_complete`` says that every chunk was scanned."""
        if self._any_case in self._matched:
            self.hints.append(_OTHER_CASE)
            self._causes = []
        self._any_case = ""
        for cause in self._causes:
            if self._matched.issuperset(cause.present):
                is_certain = is_complete and cause.absent not in self._open
                self.hints.append(
                    f"No {'searched' if is_certain else 'sampled'} line {cause.predicate}"
                )
        self._causes = []


def _causes(query: str) -> Iterator[_Cause]:
    """Yield the possible causes, except a need that no line meets, which gets a warning."""
    terms = required_terms(query)
    for text, term in terms:
        needs = list(needs_of(term, ()))
        if isinstance(term, Not) or len({need.name for need in needs}) != 1:
            continue
        need = needs[-1]
        if isinstance(term, Equals) and need.name in _SOURCES:
            listing = f"A count by {as_code(need.name)} lists the values."
            advice = f"Check the spelling and the time range. {listing}"
            yield _Cause((need.probe,), text, f"has {as_code(text)}. {advice}")
        if isinstance(term, Equals) and need.name == KEY and "{" not in text:
            advice = "Some keys are JSON objects, whose members are named as in `@key.id=7`."
            yield _Cause((_OBJECT_KEYS,), text, f"has {as_code(text)}. {advice}")
        others = [other for other, _ in terms if other != text]
        if others:
            selection = with_extractions(" AND ".join(others), extractions_in(query))
            predicate = f"that matches {as_code(' '.join(others))} has {_lack(need)}"
            yield _Cause((need.probe, selection), f"{selection} AND ({need.probe})", predicate)


def _lack(need: Need) -> str:
    if need.kind == "level":
        return "a known level. Search such lines for a word instead, such as `error`."
    number = "a number in " if need.kind == "number" else ""
    return (
        f"{number}the field {as_code(quoted_name(need.shown_name))}. "
        "Leave it out to see the fields of such lines."
    )


def _is_valid(probe: str) -> bool:
    """False if the probe exceeds a limit that the query itself respects."""
    try:
        parse_query(probe)
    except QueryError:
        return False
    return True
