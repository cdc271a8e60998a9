"""The terms for secrets find exactly the records that a mask would change."""

from random import Random

import numpy as np
import pytest

from millstream_server.logs.columns.header_sets import HeaderSets
from millstream_server.logs.fields.bulk.model.raw_lines import RawLines
from millstream_server.logs.fields.bulk.parsed_lines import ParsedLines
from millstream_server.logs.fields.extraction.parsed_line import ParsedLine
from millstream_server.logs.masking.rule import MaskRule
from millstream_server.search.language.erasure_query import ErasureQuery, has_vacuous_term
from millstream_server.search.language.parser import QueryError, parse_query
from millstream_server.search.scan.filtering.decisions import decide_lines
from millstream_server.search.terms.secrets import query_of_mask
from tests.masked_records import PlainRecord, columns_of, masked_records
from tests.planted_secrets import SECRETS, random_wrappers, wrapped

RULES = [
    MaskRule("x", ("email",)),
    MaskRule("x", ("card-number", "password", "ip-address")),
    MaskRule("x", fields=("pin code", "client")),
    MaskRule("x", regexes=(r'say "\d+"', r"^\\\w$")),
]
TEXTS = ["ok", "MASKED-x password=MASKED-y", '{"pin code":1}', 'say "12"', r"\a", "say 12"]


def _records() -> list[PlainRecord]:
    random = Random(1)
    records = [PlainRecord(invent(random).text().encode()) for invent in SECRETS.values()]
    for _ in range(300):
        text = random.choice([random.choice(list(SECRETS.values()))(random).text(), *TEXTS[:2]])
        data = wrapped(random.choice([text, text, *TEXTS]), random_wrappers(random, 2)).encode()
        places = [
            PlainRecord(data),
            PlainRecord(b"ok", data),
            PlainRecord(None, None, ((b"file", data),)),
        ]
        records.append(random.choice(places))
    return records


def _line(record: PlainRecord) -> ParsedLine:
    headers = [(name.decode(), value) for name, value in record.headers]
    return ParsedLine("logs", record.key, record.value, headers)


@pytest.mark.parametrize("rule", RULES, ids=query_of_mask)
def test_the_query_of_a_mask_finds_the_records_that_it_changes(rule):
    records = _records()
    masked = masked_records(rule, records)
    is_changed = np.array([new != old for new, old in zip(masked, records, strict=True)])
    query = query_of_mask(rule)
    term = parse_query(query)
    columns = columns_of(records)
    lines = ParsedLines(RawLines(columns.values, HeaderSets.from_arrow(columns.headers)))
    erasure = ErasureQuery(f"({query}) NOT absent", anywhere=True)

    verdicts = [
        decide_lines(each, lines, topic="logs", read_keys=lambda: columns.keys)
        for each in (term, erasure)
    ]

    assert is_changed.any()
    assert [term.matches(_line(record)) for record in records] == is_changed.tolist()
    assert [erasure.erases(_line(record)) for record in records] == is_changed.tolist()
    assert not has_vacuous_term(query)
    assert not any(term.matches(_line(record)) for record in masked)
    for verdict in verdicts:
        assert verdict.possible[is_changed].all()
        assert not verdict.possible.all()


def test_the_secret_is_highlighted():
    line = _line(PlainRecord(b"sent to ann@example.com"))

    assert list(parse_query("secret=<email>").matched_texts(line)) == ["ann@example.com"]


@pytest.mark.parametrize(
    ("query", "message"),
    [
        ("secret=<mail>", "the detectors are email"),
        ("secret=<email", "write secret=<email>"),
        ('secret_regex=<"(">', "not valid in RE2"),
        ('secret_regex=<"a*">', "matches the empty text"),
    ],
)
def test_an_invalid_term_is_rejected(query, message):
    with pytest.raises(QueryError, match=message):
        parse_query(query)
