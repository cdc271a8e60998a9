"""The command line against a cluster with committed, aborted, open and hanging transactions."""

import json
import shlex
import time
from functools import partial
from typing import NamedTuple

import pytest

from millstream import (
    Admin,
    Consumer,
    IncompleteSearchError,
    InvalidTransactionStateError,
    NewTopic,
    OffsetSpec,
    Producer,
    TopicPartition,
    TransactionAbortedError,
    search,
)
from millstream.testing import Cluster
from millstream_server.broker.replicas import transaction_waits
from millstream_server.cli.commands.records import transaction_notes
from millstream_server.cli.invocation.output import Output
from millstream_server.cli.main import main
from tests.cluster.loki_queries import get
from tests.waiting import wait_until

pytestmark = pytest.mark.slow

HOUR_MS = 3_600_000
UNCOMMITTED = "--isolation-level read_uncommitted"


class Result(NamedTuple):
    code: int
    out: str
    err: str


class Operator:
    """Runs commands and producers against a cluster."""

    def __init__(self, cluster, admin, capsys):
        self.cluster, self.admin, self._capsys = cluster, admin, capsys

    def run(self, line):
        self._capsys.readouterr()
        options = ["-b", self.cluster.bootstrap_servers, "--timeout", "60s"]
        return Result(main([*shlex.split(line), *options]), *self._capsys.readouterr())

    def words(self, line):
        result = self.run(line)
        assert result.code == 0, result.err
        return result.out.split()

    def json(self, line):
        return json.loads(" ".join(self.words(f"{line} --format json")))

    def producer(self, name):
        return Producer(
            bootstrap_servers=self.cluster.bootstrap_servers,
            transactional_id=name,
            transaction_timeout_ms=HOUR_MS,
        )

    def write_plain(self, topic):
        with Producer(bootstrap_servers=self.cluster.bootstrap_servers) as producer:
            producer.send_and_wait(topic, b"plain")

    def wait_for_markers(self, name):
        wait_until(lambda: self.admin.describe_transaction(name).state.startswith("complete"))


@pytest.fixture(scope="module")
def cluster():
    with Cluster() as running:
        yield running


@pytest.fixture
def operator(cluster, capsys):
    with Admin(bootstrap_servers=cluster.bootstrap_servers) as admin:
        yield Operator(cluster, admin, capsys)


@pytest.fixture
def name(request):
    """The name of the test's topic, group and transactional id."""
    return request.node.name


@pytest.fixture
def producer(operator, name, monkeypatch):
    """The producer of the open transaction in this log: committed (0), a marker, aborted (2), a
    marker, open (4), and plain (5), which is not part of a transaction."""
    monkeypatch.setattr(transaction_waits, "WAIT_MS", 50)
    operator.admin.create_topics([NewTopic(name, 1)])
    with operator.producer(name) as producer:
        with producer.transaction():
            producer.send(name, b"committed")
        producer.begin_transaction()
        producer.send_and_wait(name, b"aborted")
        producer.abort_transaction()
        producer.begin_transaction()
        producer.send_and_wait(name, b"open")
        operator.write_plain(name)
        yield producer
    with operator.producer(name) as successor:
        successor.init_transactions()  # This aborts a transaction that is still open.


def test_consume_fails_at_an_open_transaction_unless_it_reads_uncommitted(operator, producer, name):
    now_ms = time.time_ns() // 1_000_000 + 1
    wait_until(lambda: time.time() * 1000 > now_ms + 1)
    everything = ["committed", "aborted", "open", "plain"]
    for options in ("-e", "--last 4", f"--until {now_ms}", f"--since 1h --until {now_ms}"):
        result = operator.run(f"consume {name} {options}")
        assert (result.code, result.out) == (1, "committed\n"), options
        assert f"transaction `{name}` hides the records of `{name}:0` from offset 4" in result.err
        assert operator.words(f"consume {name} {options} {UNCOMMITTED}") == everything, options
    assert operator.words(f"consume {name} -e -n 1") == ["committed"]
    assert operator.words(f"consume {name} --last 1 {UNCOMMITTED}") == ["plain"]
    assert operator.run(f"consume {name} -e -o 5")[:2] == (1, "")
    assert operator.run(f"consume {name} -e -g {name}")[:2] == (1, "committed\n")

    producer.commit_transaction()
    operator.wait_for_markers(name)
    assert operator.run(f"consume {name} -e") == (0, "committed\nopen\nplain\n", "")
    assert operator.words(f"consume {name} -e -g {name}") == ["open", "plain"]


def test_consume_says_which_transaction_it_waits_for(operator, producer, name, monkeypatch):
    notes = []

    def commit_after(output, text):
        notes.append(text)
        producer.commit_transaction()

    monkeypatch.setattr(transaction_notes, "_FIRST_CHECK_S", 0)
    monkeypatch.setattr(Output, "note", commit_after)
    assert operator.words(f"consume {name} -n 3") == ["committed", "open", "plain"]
    assert f"transaction `{name}` hides" in notes[0]


def test_a_search_behind_an_open_transaction_is_incomplete(operator, producer, name):
    for command in ("search", "search --count", "search --count-by service", "fields", "patterns"):
        result = operator.run(f"{command} {name}")
        assert result.code == 2, command
        assert f"transaction `{name}` hides the records of `{name}:0`" in result.err, command
    with pytest.raises(IncompleteSearchError, match=f"transaction `{name}` hides"):
        list(search(name, bootstrap_servers=operator.cluster.bootstrap_servers))
    producer.commit_transaction()
    operator.wait_for_markers(name)
    assert operator.words(f"search {name} --count") == ["3"]


def test_a_transaction_fails_loki_and_alert_test(operator, producer, name):
    cause, selector = f"transaction `{name}` hides", f'{{topic="{name}"}}'
    ask = partial(get, operator.cluster.bootstrap_servers, query=selector)
    for route in ("query_range", "labels", "detected_fields"):
        reply = ask(route)
        assert (reply.status, cause in reply.text) == (503, True), reply.text
    rule_test = f"alert test draft {name} --above 2 --since 10m"
    result = operator.run(rule_test)
    assert (bool(result.code), result.out, cause in result.err) == (True, "", True)
    producer.commit_transaction()
    operator.wait_for_markers(name)
    assert sorted(ask("query_range").lines) == ["committed", "open", "plain"]
    assert operator.json(rule_test)["peakValue"] == 3


def test_a_group_shows_its_pending_offsets_and_leads_to_their_transaction(operator, producer, name):
    assert operator.json(f"transaction list --group {name}") == []
    servers = operator.cluster.bootstrap_servers
    with Consumer(bootstrap_servers=servers, group_id=name, enable_auto_commit=False) as consumer:
        consumer.assign([TopicPartition(name, 0)])
        producer.send_offsets(consumer, {TopicPartition(name, 0): 1})
    [group] = operator.json(f"group describe {name}")
    assert group["pendingOffsets"] == [{"topic": name, "partitions": [0]}]
    assert f"transaction list --group {name}" in operator.run(f"group describe {name}").err
    [listed] = operator.json(f"transaction list --group {name}")
    assert listed["transactionalId"] == name
    producer.commit_transaction()
    operator.wait_for_markers(name)
    assert operator.run(f"group describe {name}").err == ""


def test_lag_counts_an_open_transaction_and_a_reset_does_not_skip_it(operator, producer, name):
    [topic] = operator.json(f"topic describe {name}")
    assert topic["partitions"][0]["highWatermark"] == 6
    operator.words(f"group reset {name} -t {name} --to-latest --execute")
    [row] = operator.json(f"group describe {name}")[0]["offsets"]
    assert (row["committedOffset"], row["highWatermark"], row["lag"]) == (4, 6, 2)


def test_a_marker_after_the_committed_offset_stops_counting_as_lag(operator, producer, name):
    producer.commit_transaction()
    operator.wait_for_markers(name)
    operator.words(f"group reset {name} -t {name} --to-offset 6 --execute")

    def end_and_lag():
        [row] = operator.json(f"group describe {name}")[0]["offsets"]
        time.sleep(0.5)  # The coordinator measures the lag every ten seconds.
        return row["highWatermark"], row["lag"]

    wait_until(lambda: end_and_lag() == (7, 0))


def test_an_open_transaction_is_listed_described_and_aborted(operator, producer, name):
    [listed] = operator.json(f"transaction list --topic {name}")
    assert (listed["transactionalId"], listed["state"]) == (name, "ongoing")
    assert operator.json(f"transaction list --topic {name} --older-than 1h") == []
    assert operator.json("transaction list --hanging") == []
    assert {"ongoing", f"{name}:0", "1h"} <= set(operator.words(f"transaction describe {name}"))
    with pytest.raises(InvalidTransactionStateError, match="not hanging"):
        operator.admin.abort_hanging_transaction(name, 0, 4)

    assert "--yes" in operator.run(f"transaction abort {name}").err
    assert "would abort" in operator.run(f"transaction abort {name} --dry-run").err
    assert operator.admin.describe_transaction(name).state == "ongoing"
    operator.words(f"transaction abort {name} --yes")
    with pytest.raises(TransactionAbortedError, match="its producer, before its timeout"):
        producer.commit_transaction()
    operator.wait_for_markers(name)
    assert operator.words(f"consume {name} -e") == ["committed", "plain"]
    assert "no open transaction" in operator.run(f"transaction abort {name} --yes").err


def test_the_state_topic_is_hidden_and_cannot_be_changed(operator, producer):
    topic = "__transaction_state"
    assert topic not in operator.words("topic list")
    assert topic in operator.words("topic list --internal")
    for line in (
        f"topic delete {topic} --yes",
        f"topic trim {topic} -o end --yes",
        f"topic alter-config {topic} -s flush.mode=page_cache",
    ):
        result = operator.run(line)
        assert result.code
        assert "internal topic" in result.err, line


def test_a_marker_that_an_unclean_election_lost_is_replaced_by_an_abort(capsys):
    with (
        Cluster(brokers=3) as cluster,
        Admin(bootstrap_servers=cluster.bootstrap_servers) as admin,
    ):
        operator = Operator(cluster, admin, capsys)
        operator.words("topic create orders -p 1 -r 2 -c min.insync.replicas=1")
        with operator.producer("billing") as producer, producer.transaction():
            producer.send_and_wait("orders", b"lost")
            operator.write_plain("orders")
            [partition] = operator.json("topic describe orders")[0]["partitions"]
            leader = partition["leaderId"]
            [follower] = set(partition["replicaIds"]) - {leader}
            assert follower in partition["inSyncReplicaIds"]
            cluster.stop(follower)
        operator.wait_for_markers("billing")
        cluster.stop(leader)
        cluster.restart(follower)
        operator.words("partition elect orders:0 --unclean --yes")
        cluster.restart(leader)
        first = TopicPartition("orders", 0)
        wait_until(lambda: admin.list_offsets({first: OffsetSpec.latest()})[first].offset == 2)

        assert operator.run("consume orders -e")[:2] == (1, "")
        assert operator.json("transaction list") == []
        cluster.advance(601)
        wait_until(lambda: "over ten minutes (orders:0)" in operator.run("health").out)
        [hanging] = operator.json("transaction list --hanging")
        assert (hanging["topic"], hanging["startOffset"]) == ("orders", 0)
        assert operator.run("transaction abort --hanging --start-offset 1 --yes").code == 1

        assert operator.json("transaction abort --hanging --yes") == [hanging]
        assert operator.json("transaction list --hanging") == []
        wait_until(lambda: "held back" not in operator.run("cluster health").out)
        with operator.producer("billing") as producer, producer.transaction():
            producer.send("orders", b"next")
        operator.wait_for_markers("billing")
        assert operator.words("consume orders -e") == ["plain", "next"]
