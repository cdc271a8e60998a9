"""The fields of a sample have the names and types under which LogQL finds them."""

import json

import pytest

from millstream_server.search.logql.calls.detected_fields import LINE_LENGTH_MAX, FieldDetector
from millstream_server.search.results.log_entries import LogEntry


def detected(*lines, parsed=None):
    detector = FieldDetector(100)
    for line in lines:
        detector.add(LogEntry(0, line, {"app": "shop"}, {}, parsed or {}))
    return detector


@pytest.mark.parametrize(
    ("values", "expected"),
    [
        ("1 -20", "int"),
        ("1 2.5", "float"),
        ("1 NaN", "string"),
        ("true False", "boolean"),
        ("0 5m 1h30s", "duration"),
        ("5 2KiB", "bytes"),
        ("5ms 2KiB", "string"),
    ],
)
def test_a_type_fits_every_value(values, expected):
    assert detected(*(f"a={value}" for value in values.split())).fields["a"].type == expected


def test_a_json_path_has_the_keys_that_give_the_label_its_value():
    line = '{"a":{"b":null,"c-d":1},"a_b":2,"app":3,"list":[4],"":{"e":5}}'
    paths = {name: field.json_path for name, field in detected(line).fields.items()}
    assert paths == {
        "a_c_d": ("a", "c-d"),
        "a_b": ("a_b",),
        "app_extracted": ("app",),
        "_e": ("", "e"),
    }


def test_the_words_of_a_sentence_are_not_fields():
    assert detected("the disk is full", '{"broken": ').fields == {}


def test_a_label_from_the_query_or_a_users_parser_needs_no_parser():
    parsed = {"a": "1", "status": "200", "__error__": "JSONParserErr"}
    fields = detected("a=1", parsed=parsed).fields
    assert {name: fields[name].parsers for name in fields} == {"a": {"logfmt"}, "status": set()}


def test_a_very_long_line_is_skipped_with_a_warning():
    detector = detected(json.dumps({"a": "x" * LINE_LENGTH_MAX}), "b=1")
    assert list(detector.fields) == ["b"]
    assert "The sample has 1 of them" in detector.warnings()[0]
