"""``millstream queue`` against a cluster."""

import json
import shlex
import time
from concurrent.futures import ThreadPoolExecutor
from zlib import crc32

import pytest

from millstream import Admin, NewTopic, Producer, QueueConsumer, TopicPartition
from millstream.record import queue_headers
from millstream.testing import Cluster
from millstream_server.cli.main import main
from tests.queue_worker import fail_jobs
from tests.waiting import wait_until

pytestmark = pytest.mark.slow


class Operator:
    """Runs commands about a queue and a topic that both have the name ``name``."""

    def __init__(self, name, client, admin, capsys):
        self.name, self.client, self.admin, self._capsys = name, client, admin, capsys
        admin.create_topics([NewTopic(name, 1)])

    def run(self, line, code=0):
        """Return stdout and stderr. NAME stands for the queue or the topic."""
        self._capsys.readouterr()
        options = ["-b", self.client["bootstrap_servers"], "--timeout", "60s"]
        found = main([*shlex.split(line.replace("NAME", self.name)), *options])
        out, err = self._capsys.readouterr()
        assert found == code, err
        return out, err

    def json(self, line):
        return json.loads(self.run(f"{line} --format json")[0])

    def send(self, *values, topic="", **options):
        with Producer(**self.client) as producer:
            for value in values:
                producer.send(topic or self.name, value, **options)

    def fail(self, count, group=""):
        return fail_jobs(self.client, group or self.name, self.name, count)

    def waiting(self):
        return [letter["value"] for letter in self.json("queue dead-letters NAME")]

    def findings(self):
        found = self.admin.describe_health().findings
        return {finding.code for finding in found if f"`{self.name}`" in finding.text}


@pytest.fixture(scope="module")
def cluster():
    """Its brokers are not coordinators."""
    with Cluster(brokers=2) as running:
        yield running


@pytest.fixture
def operator(cluster, capsys, request):
    client = {"bootstrap_servers": cluster.bootstrap_servers}
    with Admin(**client) as admin:
        name = f"{request.node.name[5:35]}-{crc32(request.node.name.encode()):x}"
        yield Operator(name.replace("_", "-"), client, admin, capsys)


def test_list_and_describe_show_the_backlog_and_the_dead_letters(operator):
    operator.send("bad", "a", "b")
    operator.fail(1)
    (queue,) = (one for one in operator.json("queue list") if one["groupId"] == operator.name)
    assert (queue["depth"], queue["deadLettersWaiting"], queue["memberCount"]) == (2, 1, 0)
    assert queue["oldestAgeMs"] is not None
    out, err = operator.run("queue describe NAME --members --settings")
    assert "0 workers, depth 2" in out
    assert "share.delivery.count.limit" in out
    assert "millstream queue retry" in err
    (letter,) = operator.json("queue dead-letters NAME")
    assert (letter["value"], letter["error"], letter["attempts"]) == ("bad", "no mailbox", 1)
    assert "no mailbox" in operator.run("queue dead-letters NAME")[0]


def test_purge_discards_the_waiting_records_and_keeps_the_dead_letters(operator):
    operator.send("bad", "a", "b", headers={"trace": "7"})
    operator.fail(1)
    assert "would discard 2 records" in operator.run("queue purge NAME --dry-run")[1]
    assert "discarded 2 records" in operator.run("queue purge NAME --yes")[1]
    assert operator.json("queue describe NAME")["depth"] == 0
    (letter,) = operator.json("queue dead-letters NAME")
    assert letter["headers"] == [{"name": "trace", "value": "7"}]


def test_retry_sends_each_dead_letter_once_and_only_to_its_own_queue(operator):
    other = f"other-{operator.name}"
    name = operator.name
    operator.send("a", "b", key="k", headers={"trace": "7"})
    operator.fail(2)
    operator.fail(1, other)
    assert operator.json("queue retry NAME --dry-run") == [{"topic": name, "count": 2}]
    assert f"Send 2 dead letters of {name} again?" in operator.run("queue retry NAME", code=1)[1]
    assert operator.waiting() == ["a", "b"]
    assert operator.json("queue retry NAME --yes") == [{"topic": name, "count": 2}]
    assert operator.json("queue retry NAME --yes") == []
    assert operator.json("queue describe NAME")["deadLettersWaiting"] == 0
    assert operator.json(f"queue describe {other}")["deadLettersWaiting"] == 1

    (job,) = operator.fail(1)
    assert (job.key, job.value, job.attempt) == (b"k", b"a", 1)
    assert list(job.headers) == [("trace", b"7"), (queue_headers.ONLY_GROUP, name.encode())]
    assert operator.waiting() == ["a"]
    operator.send("new")
    assert [job.value for job in operator.fail(2, other)] == [b"b", b"new"]


@pytest.mark.parametrize("is_shared", [False, True])
def test_a_topic_is_retried_without_skipping_the_dead_letters_of_another(operator, is_shared):
    name, other = operator.name, f"{operator.name}.other"
    operator.admin.create_topics([NewTopic(other, 2)])
    routes = {name: f"{name}.failed", other: f"{name if is_shared else other}.failed"}
    operator.admin.alter_queue(name, dead_letter_topics=routes)
    for count, value in enumerate(["a1", "b1", "a2", "b2", "a3"], 1):
        topic = name if value < "b" else other
        operator.send(value, topic=topic)
        fail_jobs(operator.client, name, topic, 1)
        wait_until(lambda count=count: len(operator.waiting()) == count)

    def state():
        count = operator.json("queue describe NAME")["deadLettersWaiting"]
        return count, sorted(operator.waiting())

    shown = operator.json("queue dead-letters NAME --topic NAME.other")
    assert [letter["value"] for letter in shown] == ["b1", "b2"]
    assert "Send 3 dead letters" in operator.run("queue retry NAME -t NAME", code=1)[1]
    assert f"did you mean {other}?" in operator.run("queue retry NAME -t NAME.othr", code=1)[1]
    letters = operator.admin.describe_queue(name).dead_letter_topics[name]
    assert f"such as {name}" in operator.run(f"queue dead-letters NAME -t {letters}", code=1)[1]
    assert operator.json("queue retry NAME -t NAME -n 2 --yes") == [{"topic": name, "count": 2}]
    assert state() == (3, ["a3", "b1", "b2"])
    assert operator.json("queue retry NAME -t NAME --yes") == [{"topic": name, "count": 1}]
    assert state() == (2, ["b1", "b2"])
    assert operator.json("queue retry NAME --yes") == [{"topic": other, "count": 2}]
    assert state() == (0, [])
    backlogs = operator.admin.describe_queue(name).dead_letter_backlogs
    assert not any(backlog.source_offsets for backlog in backlogs)

    rows = [line.split() for line in operator.run("queue list")[0].splitlines()]
    depths = {row[1]: row[3] for row in rows if row[0] == name and row[1] in routes}
    assert depths == {name: "3", other: "2"}
    rows = [line.split()[:2] for line in operator.run("queue describe NAME")[0].splitlines()]
    assert [other, "2"] in rows


def test_records_that_are_sent_again_are_no_backlog_for_another_idle_queue(operator):
    operator.send("a", "b")
    operator.fail(2)
    operator.run("queue reset idle -t NAME --to-latest --execute")
    operator.run("queue retry NAME --yes")
    idle = operator.json("queue describe idle")
    assert (idle["depth"], idle["oldestAgeMs"]) == (0, None)
    assert operator.json("queue describe NAME")["depth"] == 2


def test_retry_ends_although_a_worker_fails_every_job_again_at_once(operator):
    operator.send(*map(str, range(20)))
    operator.fail(20)
    with (
        ThreadPoolExecutor() as pool,
        QueueConsumer(
            operator.name, group=operator.name, max_attempts=1, **operator.client
        ) as queue,
    ):
        worker = pool.submit(queue.process, lambda job: 1 / 0)
        try:
            assert operator.json("queue retry NAME --yes")[0]["count"] == 20
            wait_until(lambda: len(operator.waiting()) == 20)
        finally:
            queue.stop()
            worker.result()


def test_a_letter_that_cannot_be_sent_stops_the_retry_and_can_be_skipped(operator):
    operator.send("a", "x" * 5_000)
    operator.fail(2)
    operator.run("topic alter-config NAME --set max.message.bytes=2000 --yes")
    operator.run("queue retry NAME -n 1 --yes")
    assert "--discard -n 1" in operator.run("queue retry NAME --yes", code=1)[1]
    assert operator.waiting() == ["x" * 5_000]
    operator.run("queue retry NAME --discard -n 1 --yes")
    assert operator.waiting() == []
    assert operator.json("queue describe NAME")["depth"] == 1


def test_a_letter_for_a_topic_that_the_queue_does_not_read_is_not_sent(operator):
    operator.send("a")
    operator.fail(1)
    headers = {queue_headers.GROUP: operator.name, queue_headers.TOPIC: "payments"}
    operator.send("stray", topic=f"{operator.name}.failed", headers=headers)
    assert "does not read its topic 'payments'" in operator.run("queue retry NAME --yes", code=1)[1]
    assert operator.waiting() == ["stray"]


def test_alter_changes_settings_and_dead_letter_topics(operator):
    def limit():
        settings = operator.admin.describe_queue(operator.name).settings
        return next(one.value for one in settings if one.name == "share.delivery.count.limit")

    change = "queue alter NAME --set share.delivery.count.limit"
    assert "created" in operator.run(f"{change}=9 --dead-letters NAME=NAME.dead")[1]
    operator.run(f"{change}=7 --dry-run")
    assert "a whole number from 1 to 1000\n" in operator.run(f"{change}=0", code=67)[1]
    assert limit() == "9"
    error = operator.run("queue alter NAME --set max_attempts=3", code=67)[1]
    assert "use share.delivery.count.limit" in error
    assert operator.json("queue describe NAME")["deadLetterTopics"]
    operator.run("queue alter NAME --unset share.delivery.count.limit --dead-letters NAME=")
    assert limit() == "5"
    assert not operator.json("queue describe NAME")["deadLetterTopics"]
    operator.run("queue alter NAME", code=2)


def test_a_new_queue_does_not_show_the_defaults_that_its_first_worker_replaces(operator):
    out, err = operator.run("queue alter NAME --set share.delivery.count.limit=5")
    assert "earliest" in out
    assert "share.isolation.level" not in out + operator.run("queue describe NAME --settings")[0]
    assert "the first worker decides share.isolation.level:" in err
    operator.send("a")
    operator.fail(1)
    out, err = operator.run("queue describe NAME --settings")
    assert "read_committed" in out
    assert "first worker" not in err


def test_reset_needs_execute_and_delete_removes_the_queue(operator):
    operator.send("a", "b", "c")
    operator.run("queue reset NAME -t NAME:0 --to-offset 1 --execute")
    (row,) = operator.json("queue reset NAME --to-latest")
    assert (row["startOffset"], row["offset"]) == (1, 3)
    assert "with 2 unfinished records" in operator.run("queue delete NAME --dry-run")[1]
    assert "it is a queue" in operator.run("group describe NAME", code=69)[1]
    operator.run("queue delete NAME --yes")
    assert "millstream queue list" in operator.run("queue describe NAME", code=69)[1]


def test_produce_delays_records(operator, tmp_path):
    (tmp_path / "jobs").write_text("later\n")
    before_ms = int(time.time() * 1000)
    operator.run(f"produce NAME -f {tmp_path / 'jobs'} --delay 1h")
    name, due_ms = operator.run("consume NAME -e -f %h")[0].split("=")
    assert name == queue_headers.NOT_BEFORE
    assert int(due_ms) >= before_ms + 3_600_000


def test_health_warns_before_and_after_unfinished_records_are_deleted(operator):
    operator.send(*["x" * 1000] * 100)
    operator.admin.reset_queue(operator.name, {operator.name: 0})
    preview = operator.run("topic alter-config NAME --set retention.ms=1ms --dry-run")[1]
    assert f"unfinished jobs of {operator.name}" in preview
    operator.admin.alter_configs({operator.name: {"retention.bytes": 120_000}})
    wait_until(lambda: operator.findings() == {"QUEUE_NEAR_RETENTION"})
    operator.admin.delete_records({TopicPartition(operator.name, 0): 90})
    wait_until(lambda: operator.findings() == {"QUEUE_RECORDS_DELETED"})
    operator.run("queue delete NAME --yes")
    wait_until(lambda: not operator.findings())


def test_erase_covers_current_and_former_dead_letter_topics(operator):
    name = operator.name
    topics = [f"first-{name}", f"second-{name}"]
    for topic in topics:
        operator.admin.alter_queue(name, {}, dead_letter_topics={name: topic})
        operator.send("password hunter2")
        operator.fail(1)
    wait_until(lambda: len(operator.waiting()) == 2, "both dead letters")

    planned = operator.json("erase NAME hunter2 --dry-run")
    assert [planned["recordCounts"][topic] for topic in topics] == [1, 1]

    erased = operator.json("erase NAME hunter2 --yes")
    assert (erased["recordCount"], erased["omittedDeadLetterTopics"]) == (4, [])
    assert operator.waiting() == []
