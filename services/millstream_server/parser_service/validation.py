"""Checks and compiles the definitions of a request. No I/O."""

from copy import deepcopy

from millstream.v1 import parser_service_pb2 as pb
from millstream_metadata.image import INTERNAL_TOPICS
from millstream_protocol.v1.metadata_command_pb2 import ParserRecord
from millstream_server.catalog.limits import ITEM_BYTES_MAX, PARSER_TOPICS_MAX
from millstream_server.catalog.names import check_topics, invalid
from millstream_server.logs.parsers.topic_parsers import encode_rule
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
