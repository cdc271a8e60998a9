"""Checks and compiles the definitions of a request. No I/O."""

from copy import deepcopy

from millstream.v1 import parser_service_pb2 as pb
from millstream_metadata.image import INTERNAL_TOPICS
from millstream_metadata.metadata_version import FIELDS_VERSION, check_allowed
from millstream_protocol.v1.metadata_command_pb2 import ParserRecord
from millstream_server.catalog.limits import ITEM_BYTES_MAX, PARSER_TOPICS_MAX
from millstream_server.catalog.names import check_topics, invalid
from millstream_server.logs.parsers.topic_parsers import decode_rule, encode_rule
from millstream_server.runtime.text.topic_patterns import LOG_TOPICS


def record_of(requested: pb.Parser) -> ParserRecord:
    """Check a definition except for its name, fill in its defaults, and compile it. Raises
    ServiceError INVALID_REQUEST."""
    # On first use, because RE2 slows the start of a node.
    from millstream_server.logs.parsers.definitions.definition import rule_of
    from millstream_server.logs.parsers.definitions.notations import FormatError

    if requested.ByteSize() > ITEM_BYTES_MAX:
        raise invalid(f"a parser can have at most {ITEM_BYTES_MAX} bytes")
    parser = deepcopy(requested)
    parser.topics[:] = list(dict.fromkeys(parser.topics)) or [LOG_TOPICS]
    if len(parser.topics) > PARSER_TOPICS_MAX:
        raise invalid(f"topics: at most {PARSER_TOPICS_MAX} entries; use a pattern such as logs.*")
    check_topics(parser.topics)
    for entry in parser.topics:
        if entry in INTERNAL_TOPICS:
            raise invalid(f"topics: {entry} is internal")
    try:
        return ParserRecord(parser=parser, rule=encode_rule(rule_of(parser)))
    except FormatError as error:
        raise invalid(str(error)) from None


def check_supported(record: ParserRecord, metadata_version: int) -> None:
    """Raise ServiceError UNSUPPORTED for a format that writes JSON, while some leader may have
    version 0.5.0. Its searches and masks would silently lack the parser's fields."""
    from millstream_server.logs.parsers.definitions.expressions import describes_object

    if describes_object(decode_rule(record.rule).expression):
        features = f"parser {record.parser.name}: formats that write JSON"
        check_allowed(features, FIELDS_VERSION, metadata_version)
