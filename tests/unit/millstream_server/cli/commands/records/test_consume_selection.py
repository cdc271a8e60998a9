"""``consume`` selects records by time and topics by pattern, and commands suggest topics."""

import time
from concurrent.futures import ThreadPoolExecutor

import pytest

from millstream import Admin, Producer
from millstream.testing import Cluster
from millstream_server.cli.main import main
from tests.waiting import wait_until

# The age in hours of each record of "logs.shop", in the order of their offsets.
AGES = (9, 3, 8, 7, 1, 6)


@pytest.fixture(scope="module")
def servers():
    with Cluster() as cluster, Producer(bootstrap_servers=cluster.bootstrap_servers) as producer:
        for age in AGES:
            timestamp_ms = round((time.time() - age * 3600) * 1000)
            producer.send_and_wait("logs.shop", f"{age}h", timestamp_ms=timestamp_ms)
        producer.send_and_wait("logs.cart", "cart")
        producer.send_and_wait("logsbook", "book")
        yield cluster.bootstrap_servers


@pytest.fixture
def run(servers, capsys):
    def command(*words):
        code = main([*words, "-b", servers])
        printed = capsys.readouterr()
        return code, printed.out.split(), printed.err

    return command


@pytest.mark.parametrize(
    ("words", "expected"),
    [
        (["--since", "4h", "-e"], ["3h", "1h"]),
        (["--since", "-4h", "-n", "2"], ["3h", "1h"]),
        (["--since", "7h30m", "--until", "2h"], ["3h", "7h", "6h"]),
        (["--since", "2000-01-01", "-n", "2"], ["9h", "3h"]),
        (["--since", "1m", "-e"], []),
        (["-o", "@-4h", "-e"], ["3h", "8h", "7h", "1h", "6h"]),
    ],
)
def test_since_skips_late_records_that_a_start_offset_includes(run, words, expected):
    assert run("consume", "logs.shop", *words)[:2] == (0, expected)


@pytest.mark.parametrize(
    "words",
    [
        ["--since", "soon"],
        ["--since", "1h", "-g", "g"],
        ["--since", "1h", "-o", "end"],
        ["--since", "1h", "--last", "1"],
        ["--since", "1h", "--until", "2h"],
        ["logs.[z-a]"],
        ["logs.(a|b)*"],
    ],
)
def test_an_invalid_time_range_or_pattern_is_a_usage_error(run, words):
    assert run("consume", "logs.shop", *words)[:2] == (2, [])


@pytest.mark.parametrize("words", [[], ["-g", "all"], ["-g", "preview", "--dry-run"]])
def test_overlapping_patterns_and_names_read_each_topic_once(run, words):
    code, out, _ = run("consume", "logs.*", "*.[!s]art", "logs.shop", "-e", "-f", "%t\\n", *words)
    assert (code, sorted(out)) == (0, ["logs.cart"] + ["logs.shop"] * len(AGES))


@pytest.mark.parametrize("words", [[], ["-g", "everything"]])
def test_a_pattern_does_not_match_internal_topics(run, words):
    assert run("consume", "logsbook", "-e", "-g", "commits")[0] == 0
    assert run("consume", "*offsets", "-e", *words)[0] == 69


def test_a_group_with_a_pattern_reads_topics_that_are_created_later(servers, run):
    with (
        Admin(bootstrap_servers=servers) as admin,
        Producer(bootstrap_servers=servers) as producer,
        ThreadPoolExecutor() as pool,
    ):
        admin.create_topics(["jobs.first"])

        def create_later():
            wait_until(lambda: any(group.group_id == "jobs" for group in admin.list_groups()))
            producer.send_and_wait("jobs.second", "new")

        created = pool.submit(create_later)
        assert run("consume", "jobs.*", "-g", "jobs", "-n", "1")[:2] == (0, ["new"])
        created.result()


@pytest.mark.parametrize(
    "command",
    [
        "topic add-partitions logs.shpo -n 2",
        "topic trim logs.shpo -o 1 --yes",
        "partition elect logs.shpo",
        "partition reassignments logs.shpo",
        "consume logs.shpo",
        "consume logs.shpo -g g",
        "topic describe logs.shpo",
        "topic describe-config logs.shpo",
        "topic alter-config logs.shpo -s retention.ms=1000",
        "topic delete logs.shpo --yes",
        "group reset g --topic logs.shpo --to-earliest",
    ],
)
def test_a_command_suggests_the_nearest_topic(run, command):
    code, _, err = run(*command.split())
    assert code == 69
    assert err.endswith("; did you mean 'logs.shop'?\n")


def test_consume_suggests_the_nearest_pattern(run):
    assert run("consume", "log.*")[::2] == (
        69,
        "millstream: no topic matches 'log.*'; did you mean 'logs.*'?\n",
    )


def test_offset_delete_suggests_a_topic_with_committed_offsets(run):
    assert run("consume", "logs.cart", "-e", "-g", "carts")[0] == 0
    code, _, err = run("group", "offset-delete", "carts", "-t", "logs.crat", "--yes")
    assert (code, err) == (0, "there are no committed offsets; did you mean 'logs.cart'?\n")
