"""Names a *series*, which is a combination of the values of a count's fields."""

from collections.abc import Iterable

from millstream_server.search.terms.values import digest


def series_of(labels: Iterable[str]) -> str:
    """Return the name that all spellings of these values have in common."""
    return " ".join(map(digest, labels))


def digests_in(series: str) -> list[str]:
    """Return the digest of each value of a series."""
    return series.split()
