"""A mask finds its fields in both readings of a line."""

import json

import pytest
from msgspec.structs import replace

from millstream_server.logs.masking.rule import MaskRule
from millstream_server.logs.parsers.definitions.rule import FieldTest, ParserRule
from millstream_server.logs.parsers.matching.parser_set import ParserSet
from tests.masked_records import masked_lines

CLIENTS = MaskRule("p", fields=("client",))
ACCESS = '10.0.0.1 - - [31/Jan/2026:12:00:00 +0000] "GET / HTTP/1.1" 200 5'


def parser(name, expression, field):
    return ParserRule(
        name=name, alternatives=((),), expression=expression, groups=((field, field),)
    )


WHOLE_OBJECT = parser("object", r'\A\{"msg": "(?P<text>.*)"\}', "text")


def test_a_parser_of_a_whole_object_hides_no_field_of_the_format_in_its_message():
    line = json.dumps({"msg": ACCESS})
    masked = masked_lines(CLIENTS, [line], ParserSet([WHOLE_OBJECT]))
    assert masked == [line.replace("10.0.0.1", "MASKED-p")]


def test_a_parser_of_a_whole_object_hides_no_field_of_a_parser_of_its_message():
    parsers = ParserSet([WHOLE_OBJECT, parser("visit", r"^(?P<client>\w+) came", "client")])
    assert masked_lines(CLIENTS, ['{"msg": "ann came"}'], parsers) == ['{"msg": "MASKED-p came"}']


@pytest.mark.parametrize(
    ("field", "value", "line"),
    [
        ("service", "pay", '{"msg": "ann came", "service": "pay",}'),
        ("host", "web", "Jan 31 12:00:00\xa0web cart[1]: ann came"),
        (
            "path",
            "/x",
            '{"msg":"ann came","remote_addr":"::1","request":"GET /x HTTP/1.1","status":200}',
        ),
        ("list", "[a]", r'<14>1 2026-01-31T12:00:00Z web cart - - [x@1 list="[a\]"] ann came'),
    ],
)
def test_a_field_that_is_not_written_so_rules_out_no_parser_of_the_second_reading(
    field, value, line
):
    others = ((FieldTest(field, (value,), is_negated=True),),)
    visit = replace(parser("visit", r"(?P<client>\w+) came", "client"), alternatives=others)
    masked = masked_lines(CLIENTS, [line], ParserSet([WHOLE_OBJECT, visit]))
    assert masked == [line.replace("ann", "MASKED-p")]
