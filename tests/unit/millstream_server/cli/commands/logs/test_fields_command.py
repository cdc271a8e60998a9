"""``millstream fields`` and the SDK's listings against a node."""

import json
from dataclasses import replace

import pytest

from millstream import (
    Admin,
    InvalidRequestError,
    NewTopic,
    Producer,
    QuerySyntaxError,
    async_search_fields,
    search,
    search_fields,
)
from millstream.testing import Cluster
from millstream_server.cli.commands.logs.rendering.fields import overview
from millstream_server.cli.commands.logs.rendering.terminal_text import painted
from millstream_server.cli.main import main

pytestmark = pytest.mark.slow


@pytest.fixture(scope="module")
def address():
    with Cluster() as cluster:
        with Admin(bootstrap_servers=cluster.bootstrap_servers) as admin:
            admin.create_topics([NewTopic("logs", partitions=2), NewTopic("ids", partitions=1)])
        with Producer(bootstrap_servers=cluster.bootstrap_servers) as producer:
            for n in range(200):
                rare = {} if n else {"attributes": {"note": "a\x07b"}}
                line = {"lvl": "info" if n % 4 else "error", "status": 200 if n else 502, **rare}
                producer.send("logs", json.dumps(line), partition=n % 2)
            ids = {"id": list(range(1500)), "carts": dict.fromkeys(range(1500), 1)}
            producer.send("ids", json.dumps({"req": {"url": "/"}, **ids}))
        yield cluster.bootstrap_servers


@pytest.fixture
def run(address, capfd):
    return lambda *words: (main(["fields", "-b", address, *words]), *capfd.readouterr())


def test_a_pipe_gets_an_object_for_each_field(run):
    code, out, err = run("logs", "--since", "1h", "level>=error", "--top", "1")
    found = {entry.pop("field"): entry for entry in map(json.loads, out.splitlines())}
    assert (code, list(found), err) == (0, ["@topic", "level", "status", "note"], "")
    assert found["status"] == {
        "types": ["number"],
        "lines": 50,
        "coverage": 1,
        "distinctValues": 2,
        "values": [{"value": "200", "count": 49, "condition": "status===200"}],
    }


def test_the_overview_has_as_many_values_as_fit(address):
    found = search_fields("logs", bootstrap_servers=address)
    assert [painted(row, False) for row in overview(found, 54)] == [
        "field   type    coverage  values  most frequent",
        "level   string      100%       2  INFO (150)",
        "status  number      100%       2  200 (199)  502 (1)",
        r"note    string       <1%       1  a\x07b (1)",
        "@topic  string      100%       1  logs (200)",
    ]


def test_named_fields_get_a_row_for_each_value_and_a_missing_one_is_reported(run):
    code, out, err = run("logs", "--field", "status,stauts", "--format", "text")
    assert (code, *out.splitlines()) == (
        0,
        "status  number, in 200 lines (100%), 2 values",
        "  199  >99%  status===200",
        "    1   <1%  status===502",
    )
    assert "no matching line has the field `stauts`; did you mean `status`?" in err


def test_the_fields_within_a_named_object_are_suggested(run):
    assert (
        "`req` is an object; name its fields, such as `req.url`" in run("ids", "--field", "req")[2]
    )


def test_omitted_fields_and_inexact_counts_are_reported(run):
    _, out, err = run("ids")
    [ids] = (entry for entry in map(json.loads, out.splitlines()) if entry["field"] == "id")
    assert (ids["countError"], ids["omittedFieldLines"]) == (1, 1)
    assert "distinctValues" not in ids
    assert 0 < ids["distinctValuesAtLeast"] <= 1500
    assert "some fields are not listed" in err
    assert "up to 1 too low" in run("ids", "--format", "text")[2]


@pytest.mark.parametrize(
    ("words", "code"),
    [(["logs", "nothing"], 1), (["logs", "("], 2), (["absent"], 2), (["logs", "--field", ","], 2)],
)
def test_the_exit_codes_are_those_of_a_search(run, words, code):
    assert run(*words)[:2] == (code, "")


def test_each_condition_finds_the_lines_of_its_value(address):
    for field in search_fields("logs", top=1, bootstrap_servers=address):
        [value] = field.values
        assert len(list(search("logs", value.condition, bootstrap_servers=address))) == value.count


async def test_asyncio_gets_the_fields_with_or_without_values(address):
    seen = []
    found = await async_search_fields("logs", on_progress=seen.append, bootstrap_servers=address)
    assert (found.total_lines, len(found), seen[-1].partitions_done) == (200, 4, 2)
    bare = await async_search_fields("logs", top=0, bootstrap_servers=address)
    assert list(bare) == [replace(field, values=(), distinct_values=0) for field in found]


@pytest.mark.parametrize(
    ("options", "error"),
    [
        ({"top": -1}, InvalidRequestError),
        ({"top": 1 << 40}, InvalidRequestError),
        ({"fields": ["a"] * 101}, InvalidRequestError),
        ({"value_contains": "a" * 1001}, InvalidRequestError),
        ({"query": "("}, QuerySyntaxError),
    ],
)
def test_an_invalid_argument_is_named(address, options, error):
    with pytest.raises(error, match=next(iter(options))):
        search_fields("logs", **options, bootstrap_servers=address)
