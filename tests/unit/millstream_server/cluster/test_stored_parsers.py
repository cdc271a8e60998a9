"""The compiled parsers that the metadata has stored keep their meaning."""

from pathlib import Path

from millstream_server.cluster.topic_parsers import decode_rule
from millstream_server.logs.line.fields import LineField, ParsedLine
from millstream_server.logs.line.levels import LEVEL, level_name
from millstream_server.logs.line.parsers.parser_set import ParserSet

GOLDEN = Path(__file__).parent / "golden_parsers"


def parsed(value, service):
    parsers = ParserSet(decode_rule(path.read_bytes()) for path in GOLDEN.iterdir())
    return ParsedLine("logs", None, value, [("service", service)], parsers)


def test_a_stored_nginx_parser_reads_each_attempt_and_the_level_of_the_status():
    line = parsed(b"504 [502, 504]", b"edge-1")
    assert LineField("upstream_status").shown_texts(line) == ["502", "504"]
    assert level_name(line, LEVEL) == "ERROR"


def test_a_stored_logback_parser_reads_several_lines_and_its_own_level_names():
    line = parsed(b"[31.01.2026 12:00:00] KO no\nstock (shop.Cart)", b"cart")
    assert LineField("logger").shown_texts(line) == ["shop.Cart"]
    assert level_name(line, LEVEL) == "ERROR"
