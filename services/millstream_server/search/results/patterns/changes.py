"""Compares the recent lines of a pattern with its earlier ones. No I/O."""

from collections.abc import Container, Mapping
from math import sqrt

from millstream_server.logs.patterns.clustering import Steps, clusters_of
from millstream_server.logs.patterns.novelty import without_names
from millstream_server.logs.patterns.signatures import Signature
from millstream_server.logs.patterns.vocabulary import VARIANTS_MIN
from millstream_server.search.results.patterns.tally import SignatureTally

_RISE_MIN = 3
_RISEN_LINES_MIN = 5
_DEVIATIONS_MIN = 4
# At most this many recent periods count as quiet time before a pattern's first line. Otherwise,
# every line of a service that started some hours ago would be rising.
_QUIET_PERIODS_MAX = 4


def rise_of(tally: SignatureTally, logged_ms: range, new_since_ms: int) -> float:
    """Return the factor by which the rate of a pattern with earlier lines has risen, or zero if it
    has not risen sharply. ``logged_ms`` is the time in which the topics have any lines."""
    recent = tally.recent_count
    if recent < _RISEN_LINES_MIN:
        return 0
    recent_ms = logged_ms.stop - new_since_ms
    start_ms = min(tally.first_ms, new_since_ms - _QUIET_PERIODS_MAX * recent_ms)
    ratio = recent_ms / (new_since_ms - max(start_ms, logged_ms.start))
    expected = (tally.count - recent) * ratio
    # At a constant rate, both counts have Poisson distributions.
    is_chance = recent - expected < _DEVIATIONS_MIN * sqrt(expected * (1 + ratio))
    return 0 if is_chance or recent < _RISE_MIN * expected else recent / expected


def with_new_apart(
    cluster: list[Signature],
    tallies: Mapping[Signature, SignatureTally],
    folds: Container[Signature],
) -> Steps[list[list[Signature]]]:
    """Separate the new messages of a cluster, unless the earlier lines already varied like that."""
    known = set()
    nameless = {}
    for member in cluster if cluster[1:] else ():
        nameless[member] = without_names(member)
        if tallies[member].recent_count < tallies[member].count:
            known.add(nameless[member])
            if member in folds or len(known) >= VARIANTS_MIN - 1:
                return [cluster]
        yield
    if not known:
        return [cluster]
    new = yield from clusters_of(member for member in cluster if nameless[member] not in known)
    return [[member for member in cluster if nameless[member] in known], *new]
