"""Finds the members of a line that a scan reads through ``| json``. No I/O."""

from millstream_protocol.v1 import partition_search_service_pb2 as pb
from millstream_server.logs.fields.loki.streams import EXTRACTED
from millstream_server.search.logql.pipeline.stages import names_read
from millstream_server.search.logql.syntax import tree
from millstream_server.search.logql.syntax.parser import parse, parse_log_query


def members_read(request: pb.SearchSpanRequest) -> set[str]:
    """Return their paths, or the labels that stand for them. Raises LogQLError."""
    stages = parse_log_query(request.logql, may_match_all=True).stages
    parsers = [stage for stage in stages if isinstance(stage, tree.Json)]
    paths = {
        ".".join(step for step in steps if isinstance(step, str))
        for parser in parsers
        for _, steps in parser.extractions
    }
    if all(parser.extractions for parser in parsers):
        return paths
    samples = request.samples
    labels = {*samples.grouping, *samples.outer_grouping}.union(*map(names_read, stages))
    node = parse(samples.expression, may_match_all=True) if samples.expression else None
    if isinstance(node, tree.RangeAggregation) and node.unwrap:
        labels.update([node.unwrap.name], *map(names_read, node.unwrap.filters))
    return paths | {label.removesuffix(EXTRACTED) for label in labels}
