"""The scenarios that every SDK must pass, run against real nodes.

Each test is a row of the table that ``make test NAME=conformance`` prints.
"""

import itertools
import threading
from contextlib import suppress
from queue import SimpleQueue
from zlib import crc32

import grpc
import pytest

from millstream import Consumer, Policy, Producer, TopicPartition
from millstream.record import CODEC_NUMBERS, build_batch, decompress, parse_header
from millstream.v1 import broker_service_pb2 as pb
from millstream.v1 import errors_pb2
from tests.fakes.broker_node import batch_of
from tests.fakes.certificate_authority import Authority
from tests.fakes.varied_log import MERGED_OFFSET, seal_topic, write_varied_log
from tests.sdks import raw_log, vectors
from tests.sdks.driver import PATIENCE_S, DriverError, decoded, poll_until, record, values
from tests.sdks.languages import LANGUAGES, WITH_BATCHES, missing
from tests.sdks.relay import Abort
from tests.sdks.restores import NEW
from tests.sdks.steps import HOUR_MS, automatic, committed, member_with_backlog, numbered, numbers
from tests.waiting import wait_until

# The first test of a language builds its SDK.
pytestmark = pytest.mark.slow
UNKNOWN = 9_999
NOISE = b"noise"
# A read for this many records waits until it is cancelled.
TOO_MANY = 1_000


def wait_until_empty(stage, group):
    wait_until(lambda: not stage.admin.describe_groups([group])[0].members)


@pytest.fixture
def topic_with_drops(stage):
    topic = stage.topic()
    stage.admin.create_policy(Policy(topic, topic, where=NOISE.decode(), drop=True))
    return topic


def test_writes_the_test_vectors_byte_for_byte_in_each_codec(stage, language):
    cases, driver = vectors.stored(), stage.driver()
    for codec, number in CODEC_NUMBERS.items():
        # Plain records are compressed by the broker, if their topic asks for it.
        by_client = language in WITH_BATCHES
        topic = stage.topic(configs={} if by_client or not number else {"compression.type": codec})
        keys = {"compression_type": codec} if by_client else {}
        driver.producer(linger_ms=60_000, **keys)
        for case in cases:
            driver.deliver({"topic": topic, **one} for one in case["records"])
        batches = raw_log.read(stage.address, stage.describe(topic).topic_id)
        payloads = [decompress(one.attributes, one.payload) for one in batches]
        assert payloads == [decoded(case["payload"]) for case in cases]
        assert batches[-1].attributes == number  # the only one that is worth compressing
        driver.ask("close")


def test_reads_the_test_vectors_in_each_codec(stage):
    topic, batches, expected = stage.topic(), [], []
    for case in vectors.stored():
        for batch in map(decoded, case["batches"].values()):
            # The producer id is omitted, because this cluster has not issued it.
            header = parse_header(batch)
            kept = ("record_count", "base_timestamp_ms", "max_timestamp_ms", "attributes")
            fields = {name: getattr(header, name) for name in kept}
            batches.append(build_batch(batch[header.payload_start :], **fields))
            expected += case["records"]
    raw_log.append(stage.address, stage.describe(topic).topic_id, batches)
    assert stage.driver().consumer(topic).read(len(expected)) == [
        {"topic": topic, "partition": 0, "offset": offset, **one}
        for offset, one in enumerate(expected)
    ]


def test_stores_each_record_once_when_responses_are_lost(stage, relay):
    topic, answers = stage.topic(), itertools.count()

    def lose_some(_):
        if next(answers) % 7 == 0:
            raise Abort(grpc.StatusCode.UNAVAILABLE, "the connection broke")

    relay.on_response.update(Produce=lose_some, Publish=lose_some)
    driver = stage.driver().producer(batch_size=100)
    results = []
    for first in range(0, 600, 50):
        results += driver.deliver(numbered(topic, first, first + 50))
    assert next(answers) > 7
    assert [one["offset"] for one in results] == list(range(600))
    assert values(driver.consumer(topic).read(600)) == numbers(600)


def test_continues_after_a_record_is_rejected(stage):
    topic = stage.topic(configs={"max.message.bytes": "1024"})
    driver = stage.driver().producer()
    driver.deliver(numbered(topic, 1))
    driver.send([record(topic, bytes(2_000))])
    (refused,) = driver.flush()
    assert refused["error"]["reason"] == "RECORD_TOO_LARGE"
    assert not refused["error"]["retriable"]
    driver.deliver(numbered(topic, 1, 3))
    assert values(driver.consumer(topic).read(3)) == numbers(3)


def test_sends_and_reads_a_record_of_ten_mebibytes(stage):
    topic = stage.topic(configs={"max.message.bytes": str(11 << 20)})
    sent = [b"before", bytes(10 << 20), b"after"]
    driver = stage.driver().producer(max_request_size=11 << 20)
    driver.deliver(record(topic, one) for one in sent)
    assert list(map(crc32, values(driver.consumer(topic).read(3)))) == list(map(crc32, sent))


def test_delivers_buffered_records_when_it_is_closed(stage):
    topic = stage.topic()
    driver = stage.driver().producer(linger_ms=60_000)
    driver.send(numbered(topic, 100))
    driver.close()
    batches = raw_log.read(stage.address, stage.describe(topic).topic_id)
    assert sum(one.record_count for one in batches) == 100


def test_reads_many_tiny_batches_and_a_large_one_with_a_small_fetch_buffer(stage):
    topic, sent = stage.topic(), [*numbers(1_000), bytes(100_000), *numbers(10)]
    raw_log.append(stage.address, stage.describe(topic).topic_id, map(batch_of, sent))
    assert values(stage.driver().consumer(topic, fetch_max_bytes=1_024).read(len(sent))) == sent


def test_drops_records_of_the_old_position_after_a_seek(stage):
    topic = stage.topic()
    batches = [batch_of(*[bytes(1_000)] * 10)] * 300
    raw_log.append(stage.address, stage.describe(topic).topic_id, batches)
    driver = stage.driver().consumer(topic, fetch_max_bytes=65_536)
    driver.read(1)
    for offset in (1_505, 3, 2_000, 2_000, 777, 0, 2_501):
        # Records from the first position are in flight when the second position is set.
        for target in (offset + 200, offset):
            driver.ask("seek", topic=topic, partition=0, offset=target)
        offsets = [one["offset"] for one in driver.read(100)]
        assert offsets == list(range(offset, offset + len(offsets)))


def test_follows_a_topic_that_is_deleted_and_recreated(stage, relay):
    topic = stage.topic()
    alone = stage.driver().producer().consumer(topic)
    member = stage.driver().consumer(topic, group_id=topic)
    alone.deliver(numbered(topic, 5))
    assert values(alone.read(5)) == values(member.read(5)) == numbers(5)
    member.ask("commit")
    news = threading.Event()
    relay.on_response["WatchCluster"] = lambda change: change.removed_topic_ids and news.wait(60)
    stage.admin.delete_topics([topic])
    stage.topic(name=topic)
    # More than before, so that the old position exists in the new topic too.
    alone.send(numbered(topic, 100, 120))
    news.set()
    assert [one.get("offset", one) for one in alone.flush()] == list(range(20))
    assert values(alone.read(20)) == values(member.read(20)) == numbers(100, 120)


def test_delivers_its_first_records_to_a_recreated_topic(stage):
    topic = stage.topic(2)
    driver = stage.driver().producer()
    for _ in range(3):
        results = driver.deliver(numbered(topic, 4, partitions=2))
        assert [one["offset"] for one in results] == [0, 0, 1, 1]
        stage.admin.delete_topics([topic])
        stage.topic(2, name=topic)


def test_resumes_at_the_committed_offset_of_its_group(stage):
    topic = stage.topic(3)
    first = stage.driver().producer().consumer(topic, group_id=topic)
    first.deliver(numbered(topic, 30, partitions=3))
    first.read(30)
    first.ask("commit")
    first.deliver(numbered(topic, 30, 60, partitions=3))
    first.read(1)
    first.ask("close")
    assert committed(stage, topic) == 30
    second = stage.driver().consumer(topic, group_id=topic, enable_auto_commit="true")
    assert sorted(values(second.read(30))) == numbers(30, 60)
    second.poll()
    second.ask("close")
    assert committed(stage, topic) == 60


def test_commits_only_delivered_records_while_a_read_is_waiting(stage):
    topic, driver = member_with_backlog(stage, 20)
    driver.read(1)
    driver.ask("commit")
    assert committed(stage, topic) == 1
    driver.ask("begin_read", count=TOO_MANY)
    for first in (20, 30):
        driver.deliver(numbered(topic, first, first + 10))
        driver.ask("commit")
    driver.end_read(cancel=True)
    assert committed(stage, topic) <= 1 + len(driver.records)


def test_commits_only_delivered_records_in_the_revoke_listener_of_a_waiting_read(stage):
    topic, first = member_with_backlog(stage, 20, partitions=2, commit_on_revoke=True)
    poll_until(lambda: first.records, first)
    first.ask("begin_read", count=TOO_MANY)
    second = stage.driver().consumer(topic, group_id=topic)
    poll_until(lambda: second.assignment, second)
    first.end_read(cancel=True)
    assert committed(stage, topic) <= len(first.records)
    poll_until(lambda: len(first.records + second.records) >= 20, first, second)
    assert sorted(values(first.records + second.records), key=int) == numbers(20)


def test_leaves_the_buffered_records_of_a_revoked_partition_to_its_next_owner(stage):
    topic, first = member_with_backlog(stage, 60, partitions=2, commit_on_revoke=True)
    poll_until(lambda: first.records, first)
    second = stage.driver().consumer(topic, group_id=topic)
    poll_until(lambda: second.assignment, second, first)
    before = len(first.records)
    poll_until(lambda: len(first.records + second.records) >= 60, first, second)
    assert {(topic, one["partition"]) for one in first.records[before:]} <= first.assignment
    assert sorted(values(first.records + second.records), key=int) == numbers(60)


@pytest.mark.parametrize("is_automatic", [False, True], ids=["manual", "automatic"])
def test_continues_at_the_new_offset_of_a_partition_that_is_reset(stage, is_automatic):
    keys = automatic(10) if is_automatic else {}
    topic, driver = member_with_backlog(stage, 20, partitions=2, **keys)
    first = TopicPartition(topic, 0)
    assert len(driver.read(20)) == 20
    stage.admin.reset_partition(topic, first, 7)
    if not is_automatic:
        with suppress(DriverError):  # An SDK may omit a partition that is being revoked.
            driver.ask("commit")
    assert stage.admin.list_group_offsets(topic)[first].offset == 7
    assert values(driver.read(3)) == numbers(14, 20, 2)
    driver.ask("commit")
    assert committed(stage, topic) == 20


def test_returns_no_record_of_a_partition_that_was_revoked_during_the_read(stage):
    topic, first = member_with_backlog(stage, 20, partitions=2)
    first.read(1)
    first.ask("begin_read", count=40)
    second = stage.driver().consumer(topic, group_id=topic)
    poll_until(lambda: second.assignment, second)
    first.deliver(numbered(topic, 20, 100, partitions=2))
    for poll in first.end_read():
        assert all([topic, one["partition"]] in poll["assignment"] for one in poll["records"])


def test_loses_no_record_when_reads_are_cancelled(stage):
    topic, driver = member_with_backlog(stage, 10, **automatic(10))
    poll_until(lambda: driver.records, driver)
    for first in range(10, 40, 3):
        driver.ask("begin_read", count=TOO_MANY)
        driver.deliver(numbered(topic, first, first + 3))
        driver.end_read(cancel=True)
        assert committed(stage, topic) <= len(driver.records)
    assert values(driver.read(40)) == numbers(40)


def test_commits_the_first_two_records_at_the_interval_while_it_hangs_in_the_third(stage):
    topic, driver = member_with_backlog(stage, 10, **automatic(50))
    driver.read(3)
    wait_until(lambda: committed(stage, topic) >= 2)
    assert committed(stage, topic) == 2


def test_commits_the_first_two_records_before_it_leaves_when_it_hangs_in_the_third(stage):
    topic, driver = member_with_backlog(stage, 10, max_poll_interval_ms=1_000, **automatic(HOUR_MS))
    poll_until(lambda: b"2" in values(driver.records), driver)
    wait_until_empty(stage, topic)
    assert committed(stage, topic) == 2
    driver.records.clear()
    assert values(driver.read(1)) == [b"2"]


def test_commits_no_record_of_the_list_in_which_it_hangs(stage):
    keys = {"max_poll_records": 3, "max_poll_interval_ms": 1_000, **automatic(50)}
    topic, driver = member_with_backlog(stage, 10, **keys)
    while (last := driver.read(1))[0]["offset"] == 0:
        pass
    assert len(last) > 1
    wait_until_empty(stage, topic)
    assert committed(stage, topic) == last[0]["offset"]


def test_continues_a_replay_after_a_restart_with_automatic_commits(stage):
    topic, driver = member_with_backlog(stage, 10, **automatic(50))
    driver.read(10)
    poll_until(lambda: committed(stage, topic) == 10, driver)
    driver.ask("seek", topic=topic, partition=0, offset=2)
    assert values(driver.read(3)) == numbers(2, 5)
    driver.ask("seek", topic=topic, partition=0, offset=4)
    wait_until(lambda: committed(stage, topic) == 4)
    driver.ask("close")
    assert values(driver.consumer(topic, group_id=topic).read(6)) == numbers(4, 10)


def test_continues_a_replay_after_a_restart_with_manual_commits(stage):
    topic, driver = member_with_backlog(stage, 10)
    driver.read(10)
    driver.ask("commit")
    driver.ask("seek", topic=topic, partition=0, offset=2)
    driver.read(3)
    driver.ask("commit")
    assert committed(stage, topic) == 5
    driver.ask("close")
    assert values(driver.consumer(topic, group_id=topic).read(5)) == numbers(5, 10)


def test_commits_the_target_of_a_seek_when_it_is_closed(stage):
    topic, driver = member_with_backlog(stage, 10, **automatic(HOUR_MS))
    for target in (7, 3):
        driver.read(1)
        driver.ask("seek", topic=topic, partition=0, offset=target)
        driver.ask("close")
        assert committed(stage, topic) == target
        driver.consumer(topic, group_id=topic, **automatic(HOUR_MS))


def test_cannot_lower_the_committed_offset_without_a_seek(stage, relay):
    topic = stage.topic()
    driver = stage.driver().producer()
    driver.deliver(numbered(topic, 10))
    stage.admin.alter_group_offsets(topic, {TopicPartition(topic, 0): 8})
    relay.on_response["FetchOffsets"] = lambda response: setattr(response.offsets[0], "offset", 2)
    driver.consumer(topic, group_id=topic, max_poll_records=1)
    assert values(driver.read(1)) == [b"2"]
    relay.on_response.clear()
    with pytest.raises(DriverError, match="INVALID_COMMIT_OFFSET"):
        driver.ask("commit")
    assert committed(stage, topic) == 8


def test_asks_to_lower_the_offset_only_in_the_first_commit_after_a_seek(stage, relay):
    sent = []
    relay.on_request["Session"] = lambda request: sent.extend(request.commit.offsets)
    topic, driver = member_with_backlog(stage, 10)
    driver.read(5)
    driver.ask("commit")
    driver.ask("seek", topic=topic, partition=0, offset=1)
    for _ in range(2):
        driver.read(1)
        driver.ask("commit")
    assert {(one.offset, one.rewind) for one in sent} == {(5, False), (2, True), (3, False)}


def test_commits_the_end_of_a_compacted_log_whose_last_records_are_gone(
    stage, language, compacted_topic
):
    group = f"{compacted_topic}-{language}"
    driver = stage.driver().consumer(compacted_topic, group_id=group)
    assert values(driver.read(1)) == [b"1"]
    poll_until(lambda: driver.ask("commit") == {} and committed(stage, group) == 3, driver)


def test_writes_and_commits_past_records_that_a_policy_drops(stage, topic_with_drops):
    topic = topic_with_drops
    driver = stage.driver().producer(linger_ms=60_000).consumer(topic, group_id=topic)
    batches = [[NOISE] * 2, [NOISE, b"first", NOISE], [NOISE], [b"second", NOISE], [NOISE] * 2]
    results = [one for sent in batches for one in driver.deliver(record(topic, v) for v in sent)]
    assert [one["offset"] for one in results] == list(range(10))
    received = driver.read(2)
    assert [one["offset"] for one in received] == [3, 6]
    assert values(received) == [b"first", b"second"]
    poll_until(lambda: driver.ask("commit") == {} and committed(stage, topic) == 10, driver)
    # The consumer is at the end, and receives nothing but a gap.
    driver.deliver([record(topic, NOISE)])
    poll_until(lambda: driver.ask("commit") == {} and committed(stage, topic) == 11, driver)
    driver.ask("seek", topic=topic, partition=0, offset=4)
    assert values(driver.read(1)) == [b"second"]


def test_commits_past_transactions_whose_records_a_policy_drops(stage, topic_with_drops):
    topic = topic_with_drops
    with Producer(bootstrap_servers=stage.address, transactional_id=topic) as producer:
        abort, commit = producer.abort_transaction, producer.commit_transaction
        for end, sent in (
            (abort, [NOISE]),
            (commit, [NOISE, b"committed"]),
            (abort, [NOISE, b"aborted"]),
            (commit, [NOISE]),
        ):
            producer.begin_transaction()
            for value in sent:
                producer.send_and_wait(topic, value)
            end()
    driver = stage.driver().consumer(topic, group_id=topic)
    poll_until(lambda: driver.ask("commit") == {} and committed(stage, topic) == 10, driver)
    assert values(driver.records) == [b"committed"]


def test_reads_each_record_once_while_the_topic_is_sealed(stage):
    topic = stage.topic()
    sent = write_varied_log(stage.address, topic)
    driver = stage.driver().consumer(topic, fetch_max_bytes=1_024)
    received = driver.read(MERGED_OFFSET)
    seal_topic(stage.address, topic)
    received += driver.read(len(sent) - len(received))
    assert values(received) == sent
    driver.ask("close")
    stage.admin.alter_group_offsets(topic, {TopicPartition(topic, 0): MERGED_OFFSET})
    rest = received[MERGED_OFFSET:]
    assert driver.consumer(topic, group_id=topic).read(len(rest)) == rest


def test_skips_aborted_transactions_and_commits_past_their_markers(stage):
    topic = stage.topic()
    with Producer(bootstrap_servers=stage.address, transactional_id=topic) as producer:
        for value in numbers(4):
            producer.begin_transaction()
            producer.send_and_wait(topic, value)
            (producer.abort_transaction if int(value) % 2 else producer.commit_transaction)()
    driver = stage.driver().consumer(topic, group_id=topic)
    assert values(driver.read(2)) == [b"0", b"2"]
    poll_until(lambda: driver.ask("commit") == {} and committed(stage, topic) == 8, driver)


def test_reads_past_an_open_transaction_only_after_its_commit(stage):
    topic = stage.topic(2)
    keys = {"bootstrap_servers": stage.address}
    with (
        Producer(**keys) as plain,
        Producer(transactional_id=topic, transaction_timeout_ms=600_000, **keys) as producer,
    ):
        plain.send_and_wait(topic, b"before", partition=0)
        with producer.transaction():
            producer.send_and_wait(topic, b"open", partition=0)
            plain.send_and_wait(topic, b"after", partition=0)
            driver = stage.driver().consumer(topic, group_id=topic)
            assert values(driver.read(1)) == [b"before"]
            plain.send_and_wait(topic, b"elsewhere", partition=1)
            assert values(driver.read(1)) == [b"elsewhere"]
    assert values(driver.read(2)) == [b"open", b"after"]


def test_waits_for_the_offsets_of_an_open_transaction(stage, relay):
    topic, requests = stage.topic(), []
    relay.on_request["FetchOffsets"] = requests.append
    driver = stage.driver().producer()
    driver.deliver(numbered(topic, 3))
    keys = {"bootstrap_servers": stage.address}
    with (
        Producer(transactional_id=topic, transaction_timeout_ms=600_000, **keys) as producer,
        Consumer(group_id=topic, enable_auto_commit=False, **keys) as consumer,
        producer.transaction(),
    ):
        producer.send_offsets(consumer, {TopicPartition(topic, 0): 2})
        driver.consumer(topic, group_id=topic)
        poll_until(lambda: len(requests) > 1, driver)
    assert values(driver.read(1)) == [b"2"]


def test_leaves_its_group_and_reports_why_when_it_does_not_poll(stage, relay):
    topic, leaves = stage.topic(), SimpleQueue()
    relay.on_request["Session"] = lambda one: (
        leaves.put(one.leave) if one.HasField("leave") else None
    )
    driver = stage.driver().producer().consumer(topic, group_id=topic, max_poll_interval_ms=1_000)
    driver.deliver(numbered(topic, 1))
    driver.read(1)
    assert leaves.get(timeout=PATIENCE_S).poll_interval_exceeded
    assert values(driver.read(1)) == numbers(1)


@pytest.mark.full
def test_shares_a_topic_with_members_in_all_other_languages(stage, language):
    others = [one for one in LANGUAGES if one != language and not missing(one)] or [language]
    partitions = 2 * (len(others) + 1)
    topic = stage.topic(partitions)
    keys = {"group_id": topic, "enable_auto_commit": "true"}
    first = stage.driver().producer().consumer(topic, **keys)
    first.deliver(numbered(topic, 80, partitions=partitions))
    poll_until(lambda: len(first.records) == 80, first)
    members = [first, *(stage.driver(one).consumer(topic, **keys) for one in others)]
    poll_until(lambda: all(len(one.assignment) == 2 for one in members), *members)
    first.deliver(numbered(topic, 80, 160, partitions=partitions))
    poll_until(lambda: sum(len(one.records) for one in members) >= 160, *members)
    for member in members[1:]:
        assert member.records
        member.poll()
        member.ask("close")
    first.deliver(numbered(topic, 160, 240, partitions=partitions))
    poll_until(lambda: sum(len(one.records) for one in members) >= 240, first)
    assert sorted((one for m in members for one in values(m.records)), key=int) == numbers(240)


def test_accepts_enum_values_and_fields_of_later_versions(stage, relay):
    def of_a_later_version(message):
        message.MergeFromString(b"\xf8\xff\x03\x01")  # field 8191
        for field in message.DESCRIPTOR.fields:
            if field.name in ("durability", "reason"):
                setattr(message, field.name, UNKNOWN)
            elif field.name == "roles":
                message.roles.append(UNKNOWN)
        for field, value in message.ListFields():
            inner = field.message_type
            if inner and inner.name != "RecordBatch" and not inner.GetOptions().map_entry:
                for one in value if field.is_repeated else [value]:
                    of_a_later_version(one)

    topic = stage.topic()
    methods = "Produce Publish Fetch Subscribe Session WatchCluster DescribeCluster DescribeTopics"
    relay.on_response.update(dict.fromkeys(methods.split(), of_a_later_version))
    driver = stage.driver().producer().consumer(topic, group_id=topic)
    driver.deliver(numbered(topic, 3))
    assert values(driver.read(3)) == numbers(3)
    driver.ask("commit")


def test_follows_the_retry_advice_of_an_unknown_error(stage, relay):
    topic, advices = stage.topic(), ["LATER", "AFTER_REFRESH"]
    topic_id = stage.describe(topic).topic_id

    def refuse_publish(_):
        if advices:
            raise Abort.with_reason("MOON_PHASE", "the moon is full", retry=advices.pop())

    def refuse_produce(request):
        if not advices or request.partitions[0].topic_id != topic_id:
            return None
        result = pb.ProduceResult(
            correlation_id=request.correlation_id,
            topic_id=topic_id,
            error=UNKNOWN,
            message="the moon is full",
            retry=errors_pb2.RetryAdvice.Value(f"RETRY_ADVICE_{advices.pop()}"),
        )
        return pb.ProduceResponse(results=[result])

    relay.on_request.update(Publish=refuse_publish, Produce=refuse_produce)
    driver = stage.driver().producer()
    driver.deliver(numbered(topic, 1))
    assert not advices
    advices.append("NEVER")
    driver.send([record(topic, b"refused")])
    (refused,) = driver.flush()
    assert "the moon is full" in refused["error"]["message"]
    assert not refused["error"]["retriable"]
    driver.deliver(numbered(topic, 1, 2))
    assert values(driver.consumer(topic).read(2)) == numbers(2)


@pytest.mark.parametrize("language", LANGUAGES, indirect=True)
def test_uses_mutual_tls_and_rejects_an_unknown_ca(language, tls_node, tls_driver, tmp_path):
    (_, keys), topic = tls_node, language
    tls_driver.producer(**keys).deliver(numbered(topic, 3))
    assert values(tls_driver.consumer(topic, **keys).read(3)) == numbers(3)
    tls_driver.ask("close")
    keys = {**keys, "ssl.ca.location": Authority(tmp_path).ca}
    keys |= {"request_timeout_ms": 400, "delivery_timeout_ms": 500}
    if language == "java":
        keys["max_block_ms"] = 500
    if language == "python":
        keys["default_api_timeout_ms"] = 500
    try:
        tls_driver.producer(**keys).send(numbered(topic, 1))
        error = tls_driver.flush()[0]["error"]
    except DriverError as refusal:  # some clients connect when they are created
        (error,) = refusal.args
    assert error["reason"] in ("TIMED_OUT", "UNAVAILABLE")


# Each class limits the life of its fixture, so that the next test can use the same drivers.
@pytest.mark.full
class TestRestoredCluster:
    def test_recovers_or_reports_the_cause_after_a_restore_from_a_backup(self, language, restored):
        clients, admin = restored
        topic, member, alone = clients[language]
        assert [one.get("offset", one) for one in member.flush()] == [11]
        member.deliver([record(topic, b"later")])
        expected = [*NEW, b"waiting", b"later"]
        assert values(member.read(12)) == expected
        member.ask("commit")
        assert [one.offset for one in admin.list_group_offsets(topic).values()] == [13]
        # The consumer has no committed offset to return to, and the log end offset would skip
        # records.
        with pytest.raises(DriverError, match="restored from a backup"):
            alone.read(1)
        alone.ask("seek", topic=topic, partition=0, offset=1)
        assert values(alone.read(12)) == expected


@pytest.mark.full
class TestEmptiedCluster:
    def test_continues_when_the_cluster_starts_again_without_its_data(self, language, emptied):
        clients, _ = emptied
        topic, member, alone = clients[language]
        assert [one.get("offset", one) for one in member.flush()] == [0]
        member.deliver([record(topic, b"later")])
        assert values(member.read(2)) == values(alone.read(2)) == [b"waiting", b"later"]
        member.ask("commit")


def test_loses_and_duplicates_nothing_when_a_leader_is_killed(cluster_stage, cluster):
    topic = cluster_stage.topic(3)
    # This is the first bootstrap server, to which most clients have sent all other requests too.
    broker = cluster.plan.with_role("broker")[0]
    assert broker.node_id in {one.leader_id for one in cluster_stage.describe(topic).partitions}
    driver = cluster_stage.driver().producer(batch_size=200).consumer(topic)
    driver.deliver(numbered(topic, 300, partitions=3))
    poll_until(lambda: driver.records, driver)
    driver.send(numbered(topic, 300, 1_500, partitions=3))
    cluster.kill(broker.name)
    driver.deliver(numbered(topic, 1_500, 1_800, partitions=3))
    records = driver.read(1_800)
    for number in range(3):
        its_own = [one for one in records if one["partition"] == number]
        assert values(its_own) == numbers(number, 1_800, 3)


@pytest.mark.full
def test_stays_in_its_group_when_the_coordinator_is_killed(cluster_stage, cluster):
    topic = cluster_stage.topic()
    driver = cluster_stage.driver().producer().consumer(topic, group_id=topic)
    driver.deliver(numbered(topic, 50))
    driver.read(50)
    (before,) = cluster_stage.admin.describe_groups([topic])
    cluster.kill(cluster.node_by_id(before.coordinator.node_id).name)
    driver.ask("commit")
    assert committed(cluster_stage, topic) == 50
    driver.deliver(numbered(topic, 50, 100))
    assert values(driver.read(50)) == numbers(50, 100)
    (after,) = cluster_stage.admin.describe_groups([topic])
    assert [one.member_id for one in after.members] == [before.members[0].member_id]


@pytest.mark.full
def test_reports_a_log_that_was_truncated_and_has_grown_past_its_position(language, cut_log):
    drivers, topic = cut_log
    driver = drivers[language]
    with pytest.raises(DriverError, match="LOG_TRUNCATED"):
        driver.read(1)
    driver.ask("seek", topic=topic, partition=0, offset=2)
    assert values(driver.read(10)) == [b"new"] * 10


# This must be the last test that uses the cluster, because its broker stays frozen.
@pytest.mark.full
def test_leaves_a_frozen_broker_and_stays_in_its_group(language, frozen_broker):
    cases, admin = frozen_broker
    driver, topic, member_id = cases[language]
    assert [one.get("offset", one) for one in driver.flush()] == [1] * 3
    assert values(driver.read(3)) == [b"after"] * 3
    driver.ask("commit")
    (group,) = admin.describe_groups([topic])
    assert [one.member_id for one in group.members] == [member_id]
    driver.close()
