"""Makes a leader of version 0.4.0 reject every range aggregation that it cannot parse. No I/O.

Such a leader returns a clear error if it cannot parse the filter of a scan. It parses the whole
aggregation only later, and its worker exits if that fails. The filter lacks the matchers of topics
and the stages after ``unwrap``, so it must carry a mark if only these are new.
"""

from collections.abc import Iterator

import msgspec

from millstream_server.search.logql.syntax import tree

_REGEXES_MAX = 32


def scanned_query_of(node: tree.RangeAggregation) -> tree.LogQuery:
    """Return the log query for the scans of an aggregation. The mark is a final ``decolorize``,
    which selects the same lines."""
    has_address = any(isinstance(part, tree.AddressMatcher) for part in _parts_of(node.unwrap))
    if has_address or sum(map(_regex_count, _parts_of(node))) > _REGEXES_MAX:
        return tree.LogQuery(node.query.matchers, (*node.query.stages, tree.Decolorize()))
    return node.query


def _parts_of(node: object) -> Iterator[object]:
    if isinstance(node, msgspec.Struct):
        yield node
        yield from _parts_of(msgspec.structs.astuple(node))
    elif isinstance(node, tuple):
        for item in node:
            yield from _parts_of(item)


def _regex_count(part: object) -> int:
    if isinstance(part, tree.LineFilter) and "~" in part.operator:
        return len(part.values)
    return int(isinstance(part, tree.Matcher) and "~" in part.operator)
