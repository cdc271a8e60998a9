"""Masks cover every part of a record, named fields and expressions."""

import json

import numpy as np
import pytest
from msgspec.structs import replace

from millstream_server.logs.fields.extraction.parsed_line import ParsedLine
from millstream_server.logs.fields.own_values.line_field import LineField
from millstream_server.logs.formats.table import TEXT_FORMATS
from millstream_server.logs.masking.candidates import _SEARCHED_ITEMS_MAX
from millstream_server.logs.masking.columns import RecordColumns, mask_columns
from millstream_server.logs.masking.detectors import DETECTORS
from millstream_server.logs.masking.replacements import replacement_of
from millstream_server.logs.masking.rule import MaskRule, check_rule
from millstream_server.logs.parsers.definitions.definition import compile_format
from millstream_server.logs.parsers.matching.parser_set import NO_PARSERS, ParserSet
from tests.masked_records import PlainRecord, columns_of, masked_lines, masked_records, records_of
from tests.planted_secrets import unwrapped, wrapped

EMAILS = MaskRule("x", ("email",))
ACCESS_LINE = '{} - - [31/Jan/2026:12:00:00 +0000] "GET /é/gw HTTP/1.1" 200 200 "-" "gw"'


def test_keys_and_headers_are_masked_and_nulls_stay():
    rule = MaskRule("x", ("email", "card-number", "password"), ("pin",))
    own = ((b"split_line", b"4111111111111111"), (b"__stream__", b"1,0,5"))
    headers = ((b"ann@example.com", None), (b"to", b"<ann@example.com>"), (b"Pin", b"1 2"))
    records = [
        PlainRecord(None, b"ann@example.com", (*headers, (b"db.password", b"a b"), *own)),
        PlainRecord(b"", None, ((b"pin", None), (b"split_line", b"ann@example.com"))),
        PlainRecord(b"\xff\x00ann@example.com\xfe", b""),
    ]

    masked = ((b"MASKED-x", None), (b"to", b"<MASKED-x>"), (b"Pin", b"MASKED-x"))
    assert masked_records(rule, records) == [
        PlainRecord(None, b"MASKED-x", (*masked, (b"db.password", b"MASKED-x"), *own)),
        PlainRecord(b"", None, ((b"pin", None), (b"split_line", b"MASKED-x"))),
        PlainRecord(b"\xff\x00***************\xfe", b""),
    ]


@pytest.mark.parametrize("searches", [1, 2])
@pytest.mark.parametrize("surplus", [-1, 0, 1])
def test_a_secret_is_masked_after_as_many_clean_records_as_searches_cover(searches, surplus):
    texts = [b"clean %d" % number for number in range(searches * _SEARCHED_ITEMS_MAX + surplus)]
    clean = [PlainRecord(text, text, ((b"to", text),)) for text in texts]
    secret = PlainRecord(b"a@example.com", b"b@example.com", ((b"to", b"c@example.com"),))

    masked = PlainRecord(b"MASKED-x", b"MASKED-x", ((b"to", b"MASKED-x"),))
    assert masked_records(EMAILS, [*clean, secret] * 2) == [*clean, masked] * 2


def test_only_the_selected_rows_of_sliced_columns_change():
    secret = PlainRecord(b"a@example.com", b"b@example.com", ((b"to", b"c@example.com"),))
    columns = RecordColumns(*(column.slice(1, 3) for column in columns_of([secret] * 5)))

    masked, found = mask_columns(
        EMAILS,
        columns,
        np.array([False, True, False]),
        NO_PARSERS,
        may_grow=True,
        is_log_topic=True,
    )

    changed = PlainRecord(b"MASKED-x", b"MASKED-x", ((b"to", b"MASKED-x"),))
    assert records_of(masked) == [secret, changed, secret]
    assert found.is_changed.tolist() == [False, True, False]


@pytest.mark.parametrize(
    ("line", "expected"),
    [
        ("pin=12 spin=3 no-pin=4 pin: 5, --pin=6", "pin=@ spin=3 no-pin=4 pin: @, --pin=@"),
        ("{'pin': [1, ']'], 'n': 2}", "{'pin': '@', 'n': 2}"),
        ("Pin: Bearer abc\nHost: a", "Pin: @\nHost: a"),
        ('{"a.pin":1,"pin":null,"p\\u0069n":""}', '{"a.pin":"@","pin":null,"p\\u0069n":""}'),
        ('{"user":{"pin":1,"name":"a"},"name":"b"}', '{"user":{"pin":"@","name":"@"},"name":"b"}'),
        ("user.name=a name=b user={'name': 'c'}", "user.name=@ name=b user={'name': '@'}"),
    ],
)
def test_named_fields_are_masked_in_each_notation(line, expected):
    rule = MaskRule("x", fields=("pin", "user.name"))

    assert masked_lines(rule, [line]) == [expected.replace("@", "MASKED-x")]


@pytest.mark.parametrize(
    ("regex", "line", "expected"),
    [
        (r"id (\d+)-(\d+)", "id 1-2 3-4", "id @-@ 3-4"),
        (r"code=\S+", '{"m":"a code=1","n":2}', '{"m":"a @","n":2}'),
        (r'"zip":\d+', '{"zip":123,"n":123}', '{"zip":"@","n":123}'),
        (r"^\d{3}$", '{"a":"123","b":123,"c":"a 123"}', '{"a":"@","b":"@","c":"a 123"}'),
        (r"body=(.*)", 'body={"a":1} end', "body=@"),
        ("Jörg M", '{"m":"J\\u00f6rg%20M"}', '{"m":"@"}'),
    ],
)
def test_an_expression_replaces_its_groups_or_its_match(regex, line, expected):
    rule = MaskRule("x", regexes=(regex,))

    assert masked_lines(rule, ["a", line, "z"]) == ["a", expected.replace("@", "MASKED-x"), "z"]


@pytest.mark.parametrize("chain", [[], ["colours"], ["docker"], ["cri"], ["colours", "docker"]])
def test_the_field_of_a_built_in_format_is_masked_at_its_position(chain):
    [line] = masked_lines(
        MaskRule("x", fields=("client",)), [wrapped(ACCESS_LINE.format("gw"), chain)]
    )

    assert unwrapped(line, chain) == ACCESS_LINE.format("MASKED-x")


def test_the_field_of_a_format_is_not_confused_with_an_equal_text_before_it():
    line = '{{"node":"gw","log":{},"stream":"stdout","time":"2026-01-31T12:00:00Z"}}'

    masked = masked_lines(
        MaskRule("x", fields=("client",)), [line.format(json.dumps(ACCESS_LINE.format("gw")))]
    )

    assert masked == [line.format(json.dumps(ACCESS_LINE.format("MASKED-x")))]


def test_every_field_of_every_text_format_can_be_masked():
    remaining = []
    for sample in (sample for row in TEXT_FORMATS for sample in row.samples):
        for name, value in sample.fields.items():
            [line] = masked_lines(MaskRule("x", fields=(name,)), [sample.text])
            texts = (
                LineField(name)
                .read(ParsedLine("", None, line.encode(), ()))
                .texts(with_mentions=True)
            )
            if value in texts and value in sample.text:
                remaining.append((name, sample.text))

    assert remaining == []


def test_a_core_field_is_masked_under_its_other_names():
    masked = masked_lines(MaskRule("x", fields=("host",)), ['{"hostname":"web","app":"web"}'])

    assert masked == ['{"hostname":"MASKED-x","app":"web"}']


def test_the_field_of_a_parser_is_masked_in_spite_of_invalid_bytes():
    rule = replace(compile_format("pattern", "<shop>|<customer>|<message>"), alternatives=((),))
    record = PlainRecord(b"\xffann|ann|ann paid")

    masked = masked_records(MaskRule("x", fields=("customer",)), [record], ParserSet([rule]))

    assert masked == [PlainRecord(b"\xffann|MASKED-x|ann paid")]


def test_a_hash_depends_on_the_key_and_the_value_but_not_on_the_spelling():
    rule = MaskRule("x", hash_key=b"one")

    assert replacement_of(rule, "Ann@Example.com") == replacement_of(rule, "ann%40example.com")
    assert replacement_of(rule, "4111 1111 1111 1111") == replacement_of(rule, "4111111111111111")
    assert replacement_of(rule, "Ann") != replacement_of(rule, "ann")
    assert replacement_of(rule, "ann") != replacement_of(replace(rule, hash_key=b"two"), "ann")
    assert len(replacement_of(rule, "ann")) == len("MASKED-x-") + 16


def test_a_value_that_another_policy_has_partly_masked_loses_its_rest():
    lines = masked_lines(replace(EMAILS, name="pii.v2"), ["pin=ann@example.com:1 pin=a@b.example"])

    masked = masked_lines(MaskRule("y", fields=("pin",)), lines)

    assert masked == ["pin=MASKED-pii.v2MASKED-y pin=MASKED-pii.v2"]


def test_a_secret_is_found_in_json_of_any_depth():
    line = '{"token":' * 5000 + json.dumps("ann@example.com") + "}" * 5000

    assert masked_lines(EMAILS, [line]) == [line.replace("ann@example.com", "MASKED-x")]
    [masked] = masked_lines(MaskRule("x", tuple(DETECTORS)), [line])
    assert "ann" not in masked
    assert masked.count("{") == masked.count("}")


@pytest.mark.parametrize(
    ("rule", "message"),
    [
        (MaskRule("x"), "needs a detector, a field or a regular expression"),
        (
            MaskRule("x", ("mail",)),
            "'mail' is not a detector; the detectors are email, card-number",
        ),
        (MaskRule("x", fields=("user.*",)), "is not the name of a field"),
        (MaskRule("x", fields=("",)), "is not the name of a field"),
        (MaskRule("x", fields=("a",) * 33), "at most 32 fields"),
        (MaskRule("x", regexes=("a", "(?=b)")), "expression 2 is not valid in RE2"),
        (MaskRule("x", regexes=(r"\b\d*",)), "matches the empty text"),
        (MaskRule("x", regexes=("a" * 501,)), "more than 500 characters"),
    ],
)
def test_an_invalid_rule_is_rejected_with_its_reason(rule, message):
    with pytest.raises(ValueError, match=message):
        check_rule(rule)
