"""Random parsers, and lines for which they compete with one another and with built-in formats."""

import json

from millstream.v1 import parser_service_pb2 as pb
from millstream_metadata.catalog import Catalog
from millstream_protocol.v1.metadata_command_pb2 import ParserRecord
from millstream_server.logs.fields.bulk.model.raw_lines import RawLines
from millstream_server.logs.fields.bulk.parsed_lines import ParsedLines
from millstream_server.logs.fields.extraction.parsed_line import ParsedLine
from millstream_server.logs.parsers.definitions.definition import rule_of
from millstream_server.logs.parsers.matching.parser_set import ParserSet
from millstream_server.logs.parsers.topic_parsers import encode_rule
from tests.fakes.escaped_lines import MUTATIONS
from tests.fakes.odd_lines import SAMPLE_TEXTS, Records, odd_lines, odd_query
from tests.fakes.sealed_files import Batches
from tests.log_formats import WRAPPERS

PARSED_FIELDS = ("level", "level", "service", "host", "status", "invoice", "cart.count", "n")
BILLING = "<level>|<invoice>|<message>"
_FORMATS = (
    {"format": BILLING, "levels": {"E": "error", "Fehler": "critical", "info": "debug"}},
    {"format": BILLING, "levels": {"Fehler": "error"}},
    {"format": "<severity>|<cart.count>|<message>"},
    {"format": "<level> | <invoice> | <message>"},
    {"format": "<message>|<service>|<n>"},
    {"format": "<level>|<invoice>|<n> <host>"},
    {"format": "<host> <message>"},
    {"format": "<_>|<status>|<_>"},
    {"format": r"(?P<n>\d+)(?:\|(?P<invoice>\w+))?", "syntax": pb.PARSER_SYNTAX_REGEX},
    {"format": "$host|$status|$request", "syntax": pb.PARSER_SYNTAX_NGINX},
    {"format": '{"message": "%(levelname)s|%(n)s|%(message)s"}', "syntax": pb.PARSER_SYNTAX_PYTHON},
)
_CONDITIONS = (
    *("", "service=billing", "service=billing", "service=shop", "service=bil*g OR host=node"),
    *("service!=shop", "NOT service=*", "n=*", "service=billing stream=stdout", "service=absent"),
    "facility=user",
)
_LEVELS = ("E", "e", "Fehler", "INFO", "error", "warn", "-", "audit")
_VALUES = ("1", "502", "404", "shop", "web", "-", "", "1.50", "é")
_MESSAGES = (
    *("paid", "paid", "", "n=3", "calling service=billing", '{"n":4,"msg":"in"}', "ERROR late"),
    *("GET /cart/7 HTTP/1.1", 'say "hi" c:\\tmp', "level=warn msg=lost", "two\r\nlines|2|3"),
    'failed\nTraceback (most recent call last):\n  File "a.py", line 3, in pay\nKeyError: 7',
)
_CARRIERS = (
    *WRAPPERS.values(),
    lambda text: json.dumps({"service": "billing", "level": "INFO", "message": text}),
    lambda text: json.dumps({"service": ["billing", "shop"], "host": "db", "msg": text}),
    lambda text: json.dumps({"message": text + "\ud800"}),
    lambda text: f"Jan 31 12:00:00 node billing[1]: {text}",
)
_HEADERS = (
    *([], [("service", b"billing")], [("service", b"Billing"), ("invoice", b"7")]),
    *([("service", b"shop")], [("service.name", b"billing")]),
)


def rule(name="billing", **definition):
    defaults = {"syntax": pb.PARSER_SYNTAX_PATTERN, "format": BILLING}
    return rule_of(pb.Parser(name=name, **defaults | definition))


def catalog_with(parsers):
    """Return the catalog of an image in which all topics have these parsers."""
    records = {
        each.name: ParserRecord(parser={"topics": ["*"]}, rule=encode_rule(each))
        for each in parsers.rules
    }
    return Catalog(parsers=records)


def random_parsers(random, earlier=None):
    """Return one to three new rules, and some of the earlier ones."""
    kept = [each for each in earlier.rules if random.random() < 0.7] if earlier else []
    added = [
        rule(name, where=random.choice(_CONDITIONS), **random.choice(_FORMATS))
        for name in random.sample("abcde", random.randint(1, 3))
    ]
    return ParserSet({each.name: each for each in kept + added}.values())


def lines_for_parsers(random, run_count=5):
    """Return runs of similar lines, so that row groups differ in their services."""
    values, headers = odd_lines(random, 15)
    for _ in range(run_count):
        carriers = random.choices(_CARRIERS, k=random.choice((0, 0, 1, 1, 2)))
        separator = random.choice(("|", "|", "|", " | "))
        mutated_share = random.choice((0, 0, 0.2))
        headers += [random.choice(_HEADERS)] * 50
        for _ in range(50):
            text = separator.join(map(random.choice, (_LEVELS, _VALUES, _MESSAGES)))
            if random.random() < 0.1:
                text = random.choice(SAMPLE_TEXTS)
            for carry in carriers:
                text = carry(text)
            if random.random() < mutated_share:
                text = random.choice(list(MUTATIONS.values()))(random, text)
            values.append(text.encode())
    return Records(values, headers)


def batches_of(records):
    batches = Batches()
    for at in range(0, len(records.values), 20):
        batches.add(records.values[at : at + 20], headers=records.headers[at : at + 20])
    return batches


def query_for_parsers(random):
    simple = ("", "level>=error", "level=debug", "invoice=*", "cart.count>1", "message~^paid$")
    return random.choice((random.choice(simple), odd_query(random, PARSED_FIELDS, depth=1)))


class ParsedRecords:
    """Like ``Records``, in a topic with parsers."""

    def __init__(self, records, parsers):
        self.values, self.headers = records
        self._parsers = parsers

    def line(self, row):
        return ParsedLine("", None, self.values[row], self.headers[row], self._parsers)

    def lines(self):
        return list(map(self.line, range(len(self.values))))

    def parsed(self):
        return ParsedLines(RawLines.of(self.values, self.headers).with_parsers(self._parsers))
