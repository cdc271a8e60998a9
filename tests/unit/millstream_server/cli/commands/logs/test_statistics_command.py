"""``millstream search --stats --top`` and the SDK's statistics, against a node."""

import json

import pytest

from millstream import Producer, async_search_counts
from millstream.testing import Cluster
from millstream_server.cli.main import main
from millstream_server.search.results.counts import merge as totals

pytestmark = pytest.mark.slow

SATURDAY_MS = 1_761_343_200_000  # 2025-10-25 00:00 CEST. The next day has 25 hours.


@pytest.fixture(scope="module")
def address():
    with Cluster() as cluster:
        with Producer(bootstrap_servers=cluster.bootstrap_servers) as producer:
            for n in range(730):
                line = {"path": "/a" if n < 700 else "/b", "n": n, "odd, name": n or "-"}
                producer.send("web", json.dumps(line), timestamp_ms=SATURDAY_MS + 360_000 * n)
        yield cluster.bootstrap_servers


@pytest.fixture
def run(address, capfd):
    def run_search(words, code=0):
        assert main(["search", "-b", address, "web", *words.split()]) == code
        out, err = capfd.readouterr()
        return out.splitlines(), err

    return run_search


@pytest.mark.slow
def test_json_lines_have_each_statistic_as_it_was_spelled(run):
    (line,), err = run("--count-by path --stats P95(n),avg(n) --stats max(n) --top 1")
    assert json.loads(line) == {
        "by": {"path": "/a"},
        "count": 700,
        "P95(n)": pytest.approx(664, rel=0.01),
        "avg(n)": 349.5,
        "max(n)": 699,
        "relativeErrors": {"P95(n)": 0.01},
    }
    assert err == "These are the top 1 of 2 by count.\n"


def test_a_table_marks_estimates_and_is_sorted_by_the_chosen_statistic(run):
    rows, err = run("--count-by path --stats sum(n),avg(n) --top-by p95(n) --format text")
    assert rows == [
        "path  count   sum(n)  avg(n)  p95(n)",
        "/b       30   21,435   714.5     728",
        "/a      700  244,650   349.5    ~659",
    ]
    assert err == "~ marks an estimate: p95(n) ±1%.\n"


@pytest.mark.parametrize("until", ["2025-10-29", "2025-10-27"])
def test_statistics_cover_local_days_when_the_clock_changes(run, until):
    lines, _ = run(f"--every 1d --until {until} --count-by path --top 1 --stats min(n),max(n)")
    days = [(day["min(n)"], day["max(n)"]) for day in map(json.loads, lines)]
    assert days == [(0, 239), (240, 489), (490, 699)][: 3 if until == "2025-10-29" else 2]


def test_a_chart_of_the_top_values_counts_the_omitted_lines_too(run):
    rows, _ = run("--every 1h --count-by path --top 1 --format text")
    assert rows[0].split()[-3:] == ["count", "/a", "(other)"]
    assert rows[-1].split() == ["total", "730", "700", "30"]


def test_a_forced_cut_is_reported_even_in_quiet_mode(run, monkeypatch):
    monkeypatch.setattr(totals, "_GROUPS_MAX", 100)
    lines, err = run("--count-by n -q")
    assert f"The result was cut to the top {len(lines)} " in err


@pytest.mark.parametrize(
    ("words", "message"),
    [("--top 3", "need --count-by"), ("--stats p95", "such as p95("), ("--stats=", "such as p95(")],
)
def test_a_wrong_option_is_explained(run, words, message):
    assert message in run(words, code=2)[1]


async def test_the_sdk_reports_skipped_values_and_the_cut(address):
    name = 'min("odd, name")'
    groups = await async_search_counts(
        "web", by="path", stats=f"{name}, sum(x)", top=1, bootstrap_servers=address
    )
    assert (groups[0].stats, groups[0].skipped) == ({name: 1, "sum(x)": None}, {name: 1})
    assert (groups.cut.total_series, groups.cut.omitted_max) == (2, 30)


@pytest.mark.parametrize(
    ("words", "code", "hint"),
    [
        ("--stats p95(n) avg(n)", 1, "commas: 'p95(n),avg(n)'"),
        ("--count-by zone b", 0, "write --count-by zone,b"),
        ("--stats p0.95(n)", 0, "write p95."),
    ],
)
def test_a_likely_mistake_in_the_options_gets_a_hint(run, words, code, hint):
    assert hint in run(words, code)[1]
