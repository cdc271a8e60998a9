"""``--extract``, ``@route`` and ``--fields`` in the commands and the SDK, against a node."""

import csv
import json
import shlex
import time

import pytest

import millstream
from millstream.testing import Cluster
from millstream_server.cli.main import main

pytestmark = pytest.mark.slow

TOOK = "--extract 'took <ms> ms'"
ACCESS = '::1 - - [31/Jan/2026:12:00:00 +0000] "GET /cart/7 HTTP/1.1" 502 0 "-" "=cmd()"'


@pytest.fixture(scope="module")
def address():
    minute_ago_ms = int(1000 * time.time()) - 60_000
    with Cluster() as cluster:
        with millstream.Producer(bootstrap_servers=cluster.bootstrap_servers) as producer:
            producer.send("access", ACCESS)
            producer.send("retries", json.dumps({"codes": [502, 200], "line": 7}))
            for n in range(300):
                line = f"GET /{'fast' if n < 200 else 'slow'}/{n} took {n} ms"
                producer.send("web", line, partition=0, timestamp_ms=minute_ago_ms)
                producer.send("own", f"{n}|/bills/{n}|paid", partition=0)
        yield cluster.bootstrap_servers


@pytest.fixture
def run(address, capfd):
    def run_command(words):
        code = main([*shlex.split(words), "-b", address])
        out, err = capfd.readouterr()
        assert code == 0, err
        return out

    return run_command


def test_a_statistic_of_an_extracted_field_ranks_routes(run):
    out = run(f"search web {TOOK} --count-by @route --top 1 --top-by max(ms)")
    assert json.loads(out) == {"by": {"@route": "/slow/<*>"}, "count": 100, "max(ms)": 299}


def test_the_path_of_a_parser_gives_the_route(run):
    run("parser create own --topics own --pattern '<ms>|<path>|<message>'")
    out = run("search own @route=/bills/* --count-by @route")
    assert json.loads(out) == {"by": {"@route": "/bills/<*>"}, "count": 300}
    assert json.loads(run("search own -n 1 --fields ms"))["fields"] == {"ms": "299"}


@pytest.mark.parametrize("fields", ["staus", "status,message,level,@topic,*"])
def test_only_a_misspelt_field_of_hits_gets_a_hint(fields, address, capfd):
    assert main(["search", "access", "--fields", fields, "-b", address]) == 0
    notes = capfd.readouterr().err
    assert ("has the field" in notes) == ("Did you mean `status`?" in notes) == (fields == "staus")


def test_a_list_of_fields_has_the_extracted_ones(run, address):
    out = run(r"fields web --extract-regex 'took (?P<ms>\d+)'")
    types = {field["field"]: field["types"] for field in map(json.loads, out.splitlines())}
    assert types["ms"] == ["number"]
    [routes] = millstream.search_fields("web", fields="@route", bootstrap_servers=address)
    assert [(value.condition, value.count) for value in routes.values] == [
        ('@route==="/fast/<*>"', 200),
        ('@route==="/slow/<*>"', 100),
    ]


def test_outputs_have_the_fields_of_a_text_line_only_when_asked(run, address):
    assert "fields" not in json.loads(run("search access"))
    assert json.loads(run("search access --fields *"))["fields"]["status"] == "502"
    out = run("search access --fields @route,user_agent,absent --format csv")
    header, row = csv.reader(out.splitlines())
    assert header[4:] == ["'@route", "user_agent", "absent", "line"]
    assert row[4:] == ["/cart/<*>", "'=cmd()", "", ACCESS]
    hits = millstream.search("access", fields="status", bootstrap_servers=address)
    assert hits.arrow_batches().read_all()["fields"].to_pylist() == ['{"status": "502"}']


def test_an_export_has_every_value_of_a_field_under_a_distinct_name(run):
    [row] = csv.DictReader(run("search retries --fields codes,line --format csv").splitlines())
    assert (row["codes"], row["fields.line"]) == ("502, 200", "7")
    assert json.loads(row["line"])["line"] == 7


def test_alert_rules_extract_their_own_fields(run, address, tmp_path):
    run(f"alert create slow web {TOOK} --stats max(ms) --above 250 --by @route")
    rule = {"name": "digit", "topics": "web", "stats": "max(ms)", "above": 1, "by": "@pattern"}
    file = tmp_path / "rules.yaml"
    file.write_text(json.dumps({"rules": [rule | {"extractRegex": r"slow/(?P<ms>\d)"}]}))
    run(f"alert apply {file}")
    with millstream.Admin(bootstrap_servers=address) as admin:
        [slow] = admin.test_alert("slow", since="10m").firings
        [digit] = admin.test_alert("digit", since="10m").firings
    assert (slow.group, slow.value, digit.value) == ({"@route": "/slow/<*>"}, 299, 2)
    assert run(f"search web --count {shlex.quote(slow.query)}") == "100\n"
    assert "/slow/<*>" in run(f"alert test draft web ms>250 {TOOK} --above 1 --by @route")
