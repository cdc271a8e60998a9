"""The compiled parsers that the metadata has stored keep their meaning."""

from pathlib import Path
from types import SimpleNamespace

from millstream_server.logs.fields.extraction.parsed_line import ParsedLine
from millstream_server.logs.fields.own_values.levels import LEVEL, shown_level
from millstream_server.logs.fields.own_values.line_field import LineField
from millstream_server.logs.parsers.matching.parser_set import ONLY_EVENTS, ParserSet
from millstream_server.logs.parsers.topic_parsers import decode_rule, parsers_for, rules_for
from millstream_server.runtime.text.log_topics import LogTopics
from tests.fakes.parsed_lines import catalog_with, rule

GOLDEN = Path(__file__).parent / "golden_parsers"


def parsed(value, service):
    parsers = ParserSet(decode_rule(path.read_bytes()) for path in GOLDEN.iterdir())
    return ParsedLine("logs", None, value, [("service", service)], parsers)


def test_a_stored_nginx_parser_reads_each_attempt_and_the_level_of_the_status():
    line = parsed(b"504 [502, 504]", b"edge-1")
    assert LineField("upstream_status").read(line).own_texts == ["502", "504"]
    assert shown_level(LEVEL.read(line)) == "ERROR"


def test_the_search_mode_takes_the_parsers_from_searches_but_not_from_policies():
    parsers = ParserSet([rule()])
    topics = {
        mode: SimpleNamespace(internal=False, configs={"search.mode": mode})
        for mode in ("logs", "events")
    }
    image = SimpleNamespace(topic=topics.get, catalog=catalog_with(parsers))
    assert parsers_for(image, "logs", LogTopics()) == parsers
    assert parsers_for(image, "events", LogTopics()) == ONLY_EVENTS
    assert rules_for(image, "events", LogTopics()) == parsers.rules


def test_a_stored_logback_parser_reads_several_lines_and_its_own_level_names():
    line = parsed(b"[31.01.2026 12:00:00] KO no\nstock (shop.Cart)", b"cart")
    assert LineField("logger").read(line).own_texts == ["shop.Cart"]
    assert shown_level(LEVEL.read(line)) == "ERROR"
