"""Finds the parsers that apply to a topic. No I/O."""

from collections.abc import Iterable
from functools import lru_cache

import msgspec

from millstream_metadata.image import Image
from millstream_metadata.topics.search_mode import reads_events
from millstream_protocol.v1.metadata_command_pb2 import ParserRecord
from millstream_server.logs.parsers.definitions.rule import ParserRule
from millstream_server.logs.parsers.matching.parser_set import ONLY_EVENTS, ParserSet
from millstream_server.runtime.text.log_topics import LogTopics, selects

_set_of = lru_cache(maxsize=256)(ParserSet)


def rules_for(image: Image, topic_name: str, log_topics: LogTopics) -> tuple[ParserRule, ...]:
    """Return the compiled parsers of a topic, sorted by name."""
    records = records_for(image, topic_name, log_topics)
    return tuple(decode_rule(record.rule) for record in records)


def parsers_for(image: Image, topic_name: str, log_topics: LogTopics) -> ParserSet:
    """Return the set with which searches read a topic. Policies and ingestion use ``rules_for``,
    so that ``search.mode=events`` cannot make them drop more or mask less."""
    topic = image.topic(topic_name)
    if topic is not None and reads_events(topic.configs):
        return ONLY_EVENTS
    return _set_of(rules_for(image, topic_name, log_topics))


def records_for(image: Image, topic_name: str, log_topics: LogTopics) -> list[ParserRecord]:
    """Return the stored parsers of a topic, which need not exist, sorted by name."""
    topic = image.topic(topic_name)
    if topic is not None and topic.internal:
        return []
    return [
        record
        for _, record in sorted(image.catalog.parsers.items())
        if selects(tuple(record.parser.topics), topic_name, log_topics)
    ]


def encode_rule(rule: ParserRule) -> bytes:
    """Return the value of ``ParserRecord.rule``."""
    return msgspec.json.encode(rule)


@lru_cache(maxsize=512)
def decode_rule(encoded: bytes) -> ParserRule:
    """Return the rule in ``ParserRecord.rule``."""
    return msgspec.json.decode(encoded, type=ParserRule)


def may_hide_lines(stored: Iterable[ParserRecord], rule: ParserRule) -> bool:
    """True if a stored parser defines a field of the rule's condition.

    The condition ``host=web1`` tests the host that sent a line. A search for it sees the field
    that a parser took from ``<host>`` in its text instead, and so it misses lines.
    """
    from millstream_server.logs.fields.own_values.line_field import LineField

    tested = {
        name
        for tests in rule.alternatives
        for test in tests
        for name in LineField(test.field).names
    }
    return any(name in tested for other in stored for _, name in decode_rule(other.rule).groups)
