"""Compares the groups of a result with those of single lines."""

from millstream_server.logs.fields.parsing.numbers import marked
from millstream_server.search.terms.values import digest


def by_digest(counts, digests):
    """Replace each name with its digest. Unless the text "2.10" is among the expected digests, the
    name 2.10 stands for the JSON number."""
    return {
        digest(name if digest(name) in digests else marked(name)): count
        for name, count in counts.items()
    }
