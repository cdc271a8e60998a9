"""``millstream record``, and the readers in ``millstream topic``, against a cluster."""

import base64
import json
import re
import shlex
from itertools import count

import pytest

from millstream import Admin, Consumer, NewTopic, Producer, QueueConsumer, TopicPartition
from millstream.record import queue_headers
from millstream.record.key_hashes import murmur2_random
from millstream_protocol.errors import Reason, ServiceError
from millstream_server.cli.main import main
from millstream_server.records.broker import readers
from millstream_server.records.own_readers import OwnReaders
from millstream_server.search.service import Searches
from millstream_server.testing import Cluster
from tests.queue_worker import fail_jobs
from tests.tiered_topics import TieredTopic, archive_settings
from tests.waiting import wait_until

pytestmark = pytest.mark.slow

NAMES = (f"topic{number}x" for number in count())
TRACE = "4bf92f3577b34da6a3ce929d0e0e4736"
BINARY = bytes(range(256))
HEADERS = [("tag", b"one"), ("blob", b"\xff\0"), ("tag", b"two"), ("none", None), ("empty", b"")]
OUT_OF_RANGE, NOT_FOUND, INVALID = 75, 69, 67


class Topic:
    """A new topic. In commands, NAME stands for its name, which also begins its groups' ids."""

    def __init__(self, client, admin, capsys, partitions=1, **configs):
        self.name, self.client, self.admin, self._capsys = next(NAMES), client, admin, capsys
        admin.create_topics([NewTopic(self.name, partitions, configs=configs)])

    def run(self, line, code=0):
        self._capsys.readouterr()
        options = ["-b", self.client["bootstrap_servers"], "--timeout", "60s"]
        found = main([*shlex.split(line.replace("NAME", self.name)), *options])
        out, err = self._capsys.readouterr()
        assert found == code, err
        return out.replace(self.name, "NAME"), err.replace(self.name, "NAME")

    def json(self, line, code=0):
        return json.loads(self.run(f"{line} --format json", code)[0])

    def send(self, *values, **options):
        with Producer(**self.client) as producer:
            for value in values:
                producer.send(self.name, value, **options)

    def commit(self, group, offset, partition=0):
        place = TopicPartition(self.name, partition)
        self.admin.alter_group_offsets(f"{self.name}-{group}", {place: offset})

    def progress(self, offset):
        found = self.json(f"record show NAME -p 0 -o {offset}")["readers"]
        assert not found["omissions"]
        return {one["groupId"].removeprefix("NAME-"): one["progress"] for one in found["visible"]}

    def content(self, offset, partition=0, topic=""):
        record = self.admin.describe_record(topic or self.name, partition, offset).record
        return record and (record.key, record.value, list(record.headers))


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    """Calls are forwarded, because its brokers are not coordinators, and share the partitions."""
    with Cluster(brokers=2, config=archive_settings(tmp_path_factory.mktemp("archive"))) as found:
        yield found


@pytest.fixture
def new_topic(cluster, capsys):
    client = {"bootstrap_servers": cluster.bootstrap_servers}
    with Admin(**client) as admin:
        yield lambda *arguments, **configs: Topic(client, admin, capsys, *arguments, **configs)


@pytest.fixture
def topic(new_topic):
    return new_topic()


def test_show_tells_null_empty_and_binary_data_apart(topic):
    topic.send(BINARY, key=b"\1\2", headers=HEADERS)
    topic.send(None, b"", '{"id": 12345678901234567890}\nvalue     forged')
    out, _ = topic.run("record show NAME -p 0 -o 0")
    assert out.splitlines()[2:12] == [
        "next      1",
        "problem   the value cannot be decoded: the schema 16909060 is not registered",
        "key       (hexadecimal) 01 02",
        "header    tag=one",
        "header    blob=(hexadecimal) ff 00",
        "header    tag=two",
        "header    none=(null)",
        "header    empty=(empty)",
        "value     (256 bytes, in hexadecimal)",
        "          00 01 02 03 04 05 06 07 08 09 0a 0b 0c 0d 0e 0f",
    ]
    assert bytes.fromhex("".join(out.splitlines()[11:])) == BINARY
    record = topic.json("record show NAME -p 0 -o 0")["record"]
    assert base64.b64decode(record["valueBase64"]) == BINARY
    assert "value     (null, a tombstone)" in topic.run("record show NAME -p 0 -o 1")[0]
    assert "value     (empty)" in topic.run("record show NAME -p 0 -o 2")[0]
    out, _ = topic.run("record show NAME -p 0 -o 3")
    assert '\n          {"id": 12345678901234567890}\n          value     forged\n' in out


def test_a_record_can_be_named_as_the_commands_print_it(topic):
    topic.send("first", "second")
    for command in ("show", "resend"):
        assert topic.run(f"record {command} NAME:0@1") == topic.run(
            f"record {command} NAME -p 0 -o 1"
        )
    for place in ("NAME", "NAME -p 0", "NAME:0", "NAME:0@-1", "NAME:0@1 -o 0"):
        assert "TOPIC:PARTITION@OFFSET" in topic.run(f"record show {place}", 2)[1]


def test_the_trace_id_comes_from_the_header_or_else_from_a_field(topic):
    other = json.dumps({"message": "paid", "trace_id": "a1" * 16})
    topic.send(other, headers={"traceparent": f"00-{TRACE}-00f067aa0ba902b7-01"})
    topic.send(other, "plain", headers={"traceparent": "garbage"})
    assert f"millstream trace {TRACE}" in topic.run("record show NAME -p 0 -o 0")[0]
    found = [topic.json(f"record show NAME -p 0 -o {offset}")["traceId"] for offset in (1, 2)]
    assert found == ["a1" * 16, ""]


def test_an_offset_without_a_committed_record_is_explained_and_leads_to_the_next(topic):
    def shown(offset, code=0):
        found = topic.json(f"record show NAME -p 0 -o {offset}", code)
        return found["status"], found["previousOffset"], found["nextOffset"]

    topic.send("deleted", "first")
    topic.admin.delete_records({TopicPartition(topic.name, 0): 1})
    with Producer(transactional_id=topic.name, **topic.client) as producer:
        producer.init_transactions()
        producer.begin_transaction()
        producer.send_many(topic.name, [b"aborted"] * 3)
        producer.flush()
        producer.abort_transaction()
        producer.begin_transaction()
        producer.send_and_wait(topic.name, "open")
        assert shown(6) == ("unstable", 1, None)
        assert shown(1) == ("committed", None, 6)
        producer.commit_transaction()
    wait_until(lambda: shown(6) == ("committed", 1, None))
    assert shown(0, code=1) == ("deleted", None, 1)
    assert shown(3) == ("aborted", 1, 6)
    assert shown(5, code=1) == ("gap", 1, 6)
    assert shown(2**64 - 1, code=1) == ("not_written", 6, None)
    assert "The next record is at `-o 6`" in topic.run("record show NAME -p 0 -o 5", 1)[1]
    assert "will receive the copy like any other" in topic.run("record resend NAME -p 0 -o 3")[1]
    assert "transaction marker" in topic.run("record resend NAME -p 0 -o 5", OUT_OF_RANGE)[1]
    assert "partition 7 does not exist" in topic.run("record show NAME -p 7 -o 0", NOT_FOUND)[1]


def test_a_record_that_is_only_in_the_archive_is_shown_and_sent_again(topic):
    TieredTopic(topic.admin, topic.client, f"{topic.name}-old")
    found = topic.json("record show NAME-old -p 0 -o 41")
    assert found["record"]["value"] == "line 41"
    assert (found["previousOffset"], found["nextOffset"]) == (40, 42)
    topic.run("record resend NAME-old -p 0 -o 41 --to NAME --execute")
    assert topic.content(0) == (None, b"line 41", [])


def test_show_says_which_groups_and_queues_have_passed_a_record(new_topic):
    topic = new_topic(2)
    topic.send("failed", "accepted", "locked", "unread", partition=0)
    topic.commit("billing", 2)
    topic.commit("elsewhere", 0, partition=1)
    queue_id = f"{topic.name}-senders"
    fail_jobs(topic.client, queue_id, topic.name, 1)
    with QueueConsumer(topic.name, group=queue_id, **topic.client) as queue:
        wait_until(lambda: queue.receive(1, timeout=1))[0].accept()
        wait_until(lambda: queue.receive(1, timeout=1))
        wait_until(lambda: topic.progress(1)["senders"] == "passed")
        found = [topic.progress(offset) for offset in range(4)]
    assert [one["billing"] for one in found] == ["passed", "passed", "waiting", "waiting"]
    assert [one["senders"] for one in found] == ["dead_letter", "passed", "in_progress", "waiting"]
    assert {one["elsewhere"] for one in found} == {"unknown"}
    out, _ = topic.run("record show NAME -p 0 -o 0")
    assert "reset" in out
    assert "See NAME.failed:" in out


def test_a_group_that_has_committed_nothing_is_a_reader(topic):
    topic.send("order")
    options = {"enable_auto_commit": False, "auto_offset_reset": "earliest", **topic.client}
    with Consumer(topic.name, group_id=f"{topic.name}-new", **options) as consumer:
        wait_until(lambda: consumer.getmany(timeout_ms=100))
        assert topic.progress(0) == {"new": "unknown"}


def test_an_unedited_copy_has_the_same_bytes_and_partition_and_needs_execute(new_topic):
    topic = new_topic(3)
    unusual = (murmur2_random(b"key", 3) + 1) % 3
    topic.send(BINARY, None, key="key", headers=HEADERS, partition=unusual)
    topic.commit("billing", 0)
    topic.admin.reset_queue(f"{topic.name}-senders", {topic.name: 0})
    command = f"record resend NAME -p {unusual} -o"
    for flags in ("", "--execute --dry-run"):
        out, err = topic.run(f"{command} 0 {flags}")
        assert [line.split()[:2] for line in out.splitlines()[-2:]] == [
            ["NAME-billing", "group"],
            ["NAME-senders", "queue"],
        ]
        assert "Nothing was sent: pass --execute" in err
        assert f"sends this key to partition {murmur2_random(b'key', 3)}" in err
    assert topic.content(2, unusual) is None
    assert f"sent the copy to NAME:{unusual}@2" in topic.run(f"{command} 0 --execute")[1]
    topic.run(f"{command} 1 --execute")
    assert topic.content(2, unusual) == (b"key", BINARY, HEADERS)
    assert topic.content(3, unusual) == (b"key", None, HEADERS)


def test_an_edited_copy_goes_to_the_partition_of_its_key(new_topic, tmp_path):
    topic, other = new_topic(), new_topic(5, **{"cleanup.policy": "compact"})
    topic.send("broken", key="old", headers=HEADERS)
    (file := tmp_path / "value").write_bytes(BINARY)
    command = f"record resend NAME -p 0 -o 0 --to {other.name} --execute"
    edits = f"-k new --value-file {file} -H tag=three --remove-header blob"
    assert "replaces any newer value" in topic.run(f"{command} {edits}")[1]
    headers = [("none", None), ("empty", b""), ("tag", b"three")]
    assert other.content(0, murmur2_random(b"new", 5)) == (b"new", BINARY, headers)
    chosen = (murmur2_random(b"new", 5) + 1) % 5
    topic.run(f"{command} --value '' -Z --to-partition {chosen}")
    assert other.content(0, chosen) == (b"old", None, HEADERS)


@pytest.mark.parametrize(
    ("flags", "code", "words"),
    [
        ("--to logs.mistyped", NOT_FOUND, "there is no topic 'logs.mistyped'"),
        ("--to-partition 4", NOT_FOUND, "partition 4 does not exist"),
        ("--remove-header tga", INVALID, "no header 'tga'"),
        (f"--value {'x' * 2_000}", INVALID, "exceeds max.message.bytes"),
        ("--value a --value-file b", 2, "either --value or --value-file"),
    ],
    ids=["topic", "partition", "header", "size", "two values"],
)
def test_a_preview_rejects_a_copy_that_cannot_be_sent(new_topic, flags, code, words):
    topic = new_topic(**{"max.message.bytes": "1024"})
    topic.send("order")
    assert words in topic.run(f"record resend NAME -p 0 -o 0 {flags}", code)[1]


def test_a_dead_letter_is_sent_as_a_retry_of_its_queue_sends_it(new_topic):
    topic, other = new_topic(), new_topic()
    topic.send(BINARY, key="key", headers=[*HEADERS, (queue_headers.NOT_BEFORE, b"1")])
    fail_jobs(topic.client, f"{topic.name}-senders", topic.name, 1)
    topic.admin.reset_queue(f"{topic.name}-archivers", {topic.name: 0})
    topic.commit("billing", 0)
    (letter,) = topic.admin.list_dead_letters(f"{topic.name}-senders")
    place = f"NAME.failed -p {letter.record.partition} -o 0"
    assert "original  NAME:0@0" in topic.run(f"record show {place}")[0]

    copy = topic.json(f"record resend {place} --execute")
    assert [one["groupId"] for one in copy["readers"]["visible"]] == [
        "NAME-billing",
        "NAME-senders",
    ]
    assert "sends it once more" in copy["warnings"][0]
    topic.run("queue retry NAME-senders -y")
    assert topic.content(1) == topic.content(2) != topic.content(0)
    assert topic.progress(1)["archivers"] == "excluded"

    topic.run(f"record resend {place} --to {other.name} --execute")
    assert other.content(0) == (b"key", BINARY, HEADERS)


def test_a_groups_dead_letter_is_found_in_a_topic_that_names_its_source(new_topic):
    topic, parked = new_topic(), new_topic()
    topic.send("poison")
    options = f"--dead-letter-topic {parked.name} --if-committed none --execute"
    topic.run(f"group skip NAME-billing -t NAME:0 -o 0 {options}")
    wait_until(lambda: topic.progress(0) == {"billing": "dead_letter"})


def test_the_headers_of_a_record_alone_cannot_direct_a_copy_to_another_topic(new_topic):
    topic, victim = new_topic(), new_topic()
    forged = {
        queue_headers.TOPIC: victim.name,
        queue_headers.GROUP: "anyone",
        queue_headers.PARTITION: "9",
        queue_headers.OFFSET: "0",
    }
    topic.send("refund", headers=forged)
    assert f"pass --to {victim.name} --execute" in topic.run("record resend NAME -p 0 -o 0")[1]
    assert "name the topic" in topic.run("record resend NAME -p 0 -o 0 --execute", INVALID)[1]
    assert victim.content(0) is None
    topic.run(f"record resend NAME -p 0 -o 0 --to {victim.name} --execute")
    assert victim.content(0)[1] == b"refund"


def test_failed_lookups_are_reported_with_the_record_and_the_preview(topic, monkeypatch):
    def fail(*_):
        raise ServiceError(Reason.THROTTLED, "too busy")

    topic.send("order")
    topic.commit("billing", 0)
    monkeypatch.setattr(Searches, "run", fail)
    monkeypatch.setattr(OwnReaders, "_queues_in", fail)
    for command in ("show", "resend"):
        out, err = topic.run(f"record {command} NAME -p 0 -o 0")
        assert "order" in out
        assert "Groups and queues may be missing" in err
        assert "No group or queue" not in err
    assert "may have a trace id, but the search failed" in topic.run("record show NAME -p0 -o0")[1]


def test_the_commands_for_topics_name_groups_and_queues_as_readers(topic):
    topic.send("order")
    topic.commit("billing", 0)
    topic.admin.reset_queue(f"{topic.name}-senders", {topic.name: 0})
    names = "read by group NAME-billing, queue NAME-senders"
    assert names in topic.run("topic describe NAME")[0]
    assert topic.json("topic describe NAME")[0]["readers"][1] == {
        "groupId": "NAME-senders",
        "isQueue": True,
    }
    assert names in topic.run("topic trim NAME -o end --dry-run")[1]
    assert names in topic.run("topic delete NAME --dry-run")[1]


def test_a_coordinator_that_does_not_respond_is_named(topic, monkeypatch):
    async def time_out(*_, **__):
        raise ServiceError(Reason.TIMED_OUT, "no response")

    topic.send("order")
    topic.commit("billing", 0)
    monkeypatch.setattr(readers, "forward", time_out)
    for line in ("record resend NAME -p 0 -o 0", "topic delete NAME --dry-run"):
        assert re.search(r"because coordinator \d+ did not respond in time", topic.run(line)[1])
