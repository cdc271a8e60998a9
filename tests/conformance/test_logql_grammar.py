"""Compares the LogQL parser with the grammar of Grafana's query editor."""

import json
import subprocess
from pathlib import Path
from random import Random

from millstream_server.search.logql.syntax.parser import parse
from tests.logql.queries import QueryGenerator
from tests.programs import node_with
from tests.waiting import LIMIT_S


def accepted_only_by_millstream(queries):
    command = [node_with("@grafana/lezer-logql"), Path(__file__).with_name("logql_grammar.js")]
    for query in queries:
        parse(query)
    return json.loads(
        subprocess.check_output(command, input=json.dumps(queries).encode(), timeout=LIMIT_S)
    )


def test_grafanas_grammar_accepts_every_generated_query():
    generator = QueryGenerator(Random(1))
    queries = [make() for make in [generator.log_query, generator.metric_query] * 1000]
    assert accepted_only_by_millstream(queries) == []


def test_unambiguous_spellings_are_accepted_although_grafanas_editor_marks_them():
    queries = [
        '{offset="1", json="2"}',
        '{a="b"} | c="d" e="f"',
        '{a="b"} | size > 1kb',
        'RATE({a="b"}[1m])',
        'rate({a="b"} | json | unwrap c | __error__="" [1m] offset 1h)',
        'rate(({a="b"} | json | unwrap c | __error__="") [1m])',
        "vector(-1)",
    ]
    assert accepted_only_by_millstream(queries) == queries
