"""Each test checks one feature, and is run with each Kafka client that has it."""

import random
import time

import pytest

from millstream import OffsetSpec, Policy
from tests.kafka.clients.client import Record
from tests.kafka.native import new_name
from tests.waiting import wait_until

EARLIER_MS = int(time.time() * 1000) - 60_000
HEADERS = (("trace", b"1"), ("origin", b"here"), ("trace", b"2"))
RECORDS = [
    Record(b"key", b"value", HEADERS, EARLIER_MS + 5, 0),
    Record(None, b"no key, and older", (), EARLIER_MS, 1),
    Record(b"no value", None, (), EARLIER_MS + 1000, 2),
    Record(b"long", b"0123456789" * 3000, (), EARLIER_MS + 2000, 3),
]
PARTITIONS = {0, 1, 2, 3}


def timeless(records):
    return [one._replace(timestamp_ms=None) for one in records]


def values(records):
    return [one.value for one in records]


def until_shared(*members):
    share = len(PARTITIONS) // len(members)
    wait_until(
        lambda: (
            all(len(one.owned) == share for one in members)
            and set().union(*(one.owned for one in members)) == PARTITIONS
        )
    )


def test_producing(client, native):
    """Produce; the SDK reads the same key, value, headers, timestamp and offset"""
    topic = native.topic()
    client.produce(topic, RECORDS, {"acks": "all"})
    read = native.consume(topic)
    assert timeless(read) == timeless(RECORDS)
    assert read == client.consume(topic, len(RECORDS))
    assert read == RECORDS or not client.sets_time


def test_consuming(client, native):
    """Consume records that the SDK produced, with all their fields"""
    topic = native.topic()
    native.produce(topic, RECORDS)
    assert client.consume(topic, len(RECORDS)) == RECORDS


def test_codecs(client, native):
    """gzip, snappy, lz4 and zstd: stored compressed, and read by the client and the SDK"""
    topic, sent = native.topic(), []
    for codec in ("gzip", "snappy", "lz4", "zstd"):
        sent.append(Record(None, codec.encode().ljust(100_000, b".")))
        client.produce(topic, sent[-1:], {"compression.type": codec, "acks": "all"})
    for codec in ("lz4", "zstd"):
        sent.append(Record(None, codec.encode().ljust(100_000, b"-")))
        native.produce(topic, sent[-1:], {"compression.type": codec})
    assert 0 < native.stored_bytes(topic) < 100_000
    read = native.consume(topic)
    assert values(read) == values(sent)
    assert client.consume(topic, len(sent)) == read


def test_acks(client, native):
    """Produce with `acks=0` and `acks=1`"""
    topic = native.topic()
    for acks in (0, 1):
        settings = {"acks": acks, "enable.idempotence": False}
        client.produce(topic, [Record(None, b"%d" % acks)], settings)
    wait_until(lambda: native.end(topic) == 2)
    assert sorted(values(native.consume(topic))) == [b"0", b"1"]


def test_idempotence(kind, relay, relayed, tmp_path):
    """Idempotence: a retry after a lost response creates no duplicate"""
    topic, sent = relayed.topic(), [Record(None, b"%01000d" % number) for number in range(100)]
    relay.answers_to_lose = 1
    kind(relayed.kafka_bootstrap, tmp_path).produce(topic, sent, {"enable.idempotence": True})
    assert relay.answers_to_lose == 0
    assert values(relayed.consume(topic)) == values(sent)


def test_time(client, native):
    """Look up an offset by time"""
    topic = native.topic()
    if client.sets_time:
        client.produce(topic, RECORDS, {"acks": "all"})
    else:
        native.produce(topic, RECORDS)
    assert client.offset_at(topic, EARLIER_MS + 6) == 2
    assert native.offset(topic, OffsetSpec.at(EARLIER_MS + 6)) == 2


def test_compaction(client, native):
    """Write and read a compacted topic"""
    size = 65536
    configs = {"cleanup.policy": "compact", "segment.bytes": size, "min.cleanable.dirty.ratio": 0}
    topic = native.topic(configs=configs)
    # Nothing is left of the first batch, and a part of the second.
    for keys in ("ab", "acbcd"):
        sent = [Record(key.encode(), keys.encode()) for key in keys]
        client.produce(topic, sent, {"enable.idempotence": True})
    # Each fills a segment.
    for key in (b"d", b"e"):
        native.produce(topic, [Record(key, random.Random(1).randbytes(size).hex().encode())])
    wait_until(lambda: [one.offset for one in native.consume(topic)] == [2, 4, 5, 7, 8])
    assert client.consume(topic, 5) == native.consume(topic)


def test_sealing(client, sealed_topic):
    """Read a sealed topic"""
    topic, records = sealed_topic
    assert client.consume(topic, len(records), "read_committed") == records


def topic_that_drops_noise(native):
    topic = native.topic()
    native.admin.create_policy(Policy(topic, topic, where="noise", drop=True))
    return topic


def until_no_lag(native, topic, group):
    end = native.end(topic)
    wait_until(
        lambda: native.committed(group) == {0: end},
        lambda: f"a commit of {end} instead of {native.committed(group)}",
    )


def test_dropped_records(client, native):
    """Write records that a policy drops; read and commit past their offsets"""
    topic, group = topic_that_drops_noise(native), new_name()

    def produce(*batches):
        for sent in batches:
            records = [Record(None, value.encode()) for value in sent.split()]
            client.produce(topic, records, {"enable.idempotence": True, "linger.ms": 100})

    produce("noise noise", "noise first noise second noise")
    read = client.consume(topic, 2)
    assert [(one.offset, one.value) for one in read] == [(3, b"first"), (5, b"second")]
    with client.auto_committing_member(topic, group) as member:
        until_no_lag(native, topic, group)
        produce("noise noise")
        until_no_lag(native, topic, group)
    assert member.read == [(0, 3), (0, 5)]
    assert native.committed(group) == {0: 9}


def test_dropped_records_in_transactions(client, native):
    """Commit a transaction whose records a policy drops; read and commit past such transactions"""
    topic, group = topic_that_drops_noise(native), new_name()
    with native.producer(topic) as producer:
        for sent in ("noise", "noise committed", "noise aborted"):
            producer.begin_transaction()
            for value in sent.split():
                producer.send_and_wait(topic, value)
            (producer.commit_transaction if "committed" in sent else producer.abort_transaction)()
    client.transaction(topic, [b"noise"] * 2)
    assert native.settle(topic) == "complete_commit"
    assert values(client.consume(topic, 1, "read_committed")) == [b"committed"]
    with client.auto_committing_member(topic, group):
        until_no_lag(native, topic, group)
    assert native.committed(group) == {0: 11}


def share_a_topic(client, native, protocol):
    """A second member comes and goes. Returns how many partitions the first gave up for it."""
    topic, group = native.topic(len(PARTITIONS)), new_name()
    # librdkafka goes on fetching a partition that is revoked while it asks where the log starts.
    native.commit(group, topic, 0, PARTITIONS)
    with client.member(topic, group, protocol) as first:
        until_shared(first)
        with client.member(topic, group, protocol) as second:
            until_shared(first, second)
            given_up = len(first.revoked)
            native.produce(topic, RECORDS[:1], partitions=PARTITIONS)
            wait_until(lambda: len(first.read + second.read) >= len(PARTITIONS))
            for member in (first, second):
                assert sorted(member.read) == [(number, 0) for number in sorted(member.owned)]
        until_shared(first)
        native.produce(topic, RECORDS[:1], partitions=PARTITIONS)
        wait_until(lambda: {(number, 1) for number in PARTITIONS} <= set(first.read))
    assert not set(first.read) & set(second.read)
    assert native.committed(group) == dict.fromkeys(PARTITIONS, 2)
    return given_up


def test_classic_groups(client, native):
    """Classic groups: members share a topic, and take over from one that leaves"""
    assert share_a_topic(client, native, "classic") == 4


def test_cooperative_rebalancing(client, native):
    """Classic groups with cooperative rebalancing"""
    assert share_a_topic(client, native, "cooperative") == 2


def test_groups_of_kip_848(client, native):
    """KIP-848 groups (`group.protocol=consumer`)"""
    assert share_a_topic(client, native, "consumer") == 2


def test_static_members(client, native):
    """Static members: restarting one member does not revoke the partitions of another"""
    topic, group = native.topic(len(PARTITIONS)), new_name()
    with client.member(topic, group, instance="stays") as stays:
        until_shared(stays)
        with client.member(topic, group, instance="restarts") as restarts:
            until_shared(stays, restarts)
            stays.revoked = frozenset()
        with client.member(topic, group, instance="restarts") as restarted:
            until_shared(stays, restarted)
            assert not stays.revoked


def test_commits(client, native):
    """Resume at an offset that the SDK committed; the SDK sees the client's commits"""
    topic, group = native.topic(), new_name()
    native.produce(topic, RECORDS)
    native.commit(group, topic, 2)
    with client.member(topic, group) as member:
        wait_until(lambda: (0, 3) in member.read)
    assert member.read == [(0, 2), (0, 3)]
    assert native.committed(group) == {0: 4}


def test_describing_topics(client, native):
    """Describe a topic: leaders and replicas"""
    topic = native.topic(3)
    (described,) = native.admin.describe_topics([topic])
    expected = [(one.leader_id, list(one.replica_ids)) for one in described.partitions]
    assert client.replicas(topic) == dict(enumerate(expected))


def test_creating_topics(client, native):
    """Create a topic, add partitions, delete it"""
    topic = new_name()

    def replicas():
        found = [one for one in native.admin.list_topics() if one.name == topic]
        return [len(partition.replica_ids) for one in found for partition in one.partitions]

    client.create_topic(topic, 1, 2, {"retention.ms": "3600000"})
    wait_until(lambda: replicas() == [2])
    assert native.config(topic, "retention.ms") == "3600000"
    with pytest.raises(client.error, match=r"(?i)exists"):
        client.create_topic(topic, 1, 2, {})
    client.grow_topic(topic, 3)
    wait_until(lambda: replicas() == [2, 2, 2])
    client.delete_topic(topic)
    wait_until(lambda: replicas() == [])


def test_configuration_of_topics(client, native):
    """Read and change a topic's configuration"""
    topic = native.topic(configs={"retention.ms": 3600000})
    assert client.config(topic, "retention.ms") == "3600000"
    client.set_config(topic, "retention.ms", "7200000")
    wait_until(lambda: native.config(topic, "retention.ms") == "7200000")


def test_deleting_records(client, native):
    """Delete records"""
    topic = native.topic()
    native.produce(topic, RECORDS)
    client.delete_records(topic, 2)
    assert native.consume(topic) == RECORDS[2:]
    assert client.consume(topic, 2) == RECORDS[2:]


def test_describing_groups(client, native):
    """List groups; describe members and offsets"""
    topic, group = native.topic(), new_name()
    native.produce(topic, RECORDS)
    native.commit(group, topic, 4)
    with client.member(topic, group) as member:
        wait_until(lambda: member.owned)
        assert client.groups().count(group) == 1
        assert client.describe_group(group) == (1, {0: 4})


def test_deleting_groups(client, native):
    """Delete a group"""
    group = new_name()
    native.commit(group, native.topic(), 0)
    assert group in [one.group_id for one in native.admin.list_groups()]
    client.delete_group(group)
    assert group not in [one.group_id for one in native.admin.list_groups()]


def test_tls(kind, secured, tmp_path):
    """TLS with a client certificate"""
    topic, client = secured.topic(), kind(secured.kafka_bootstrap, tmp_path, secured.tls)
    client.produce(topic, RECORDS, {})
    assert timeless(client.consume(topic, len(RECORDS))) == timeless(RECORDS)


def test_transactions(client, native):
    """Commit transactions; the SDK reads their records"""
    topic = native.topic()
    client.transaction(topic, [b"first"] * 3)
    client.transaction(topic, [b"second"] * 2)
    assert native.settle(topic) == "complete_commit"
    assert values(native.consume(topic)) == [b"first"] * 3 + [b"second"] * 2


def test_isolation_levels(client, native):
    """Skip aborted records with `read_committed`, and read them with `read_uncommitted`"""
    topic, sent = native.topic(), [b"first", b"aborted", b"second"]
    with native.producer(topic) as producer:
        for value in sent:
            producer.begin_transaction()
            producer.send(topic, value)
            producer.flush()
            (producer.abort_transaction if value == b"aborted" else producer.commit_transaction)()
    read = client.consume(topic, 2, "read_committed")
    assert [(one.offset, one.value) for one in read] == [(0, b"first"), (4, b"second")]
    assert values(client.consume(topic, 3, "read_uncommitted")) == sent


def test_aborting_transactions(client, native):
    """Abort a transaction; neither the client nor the SDK reads its records"""
    topic = native.topic()
    client.transaction(topic, [b"aborted"] * 3, commit=False)
    client.transaction(topic, [b"committed"])
    assert values(client.consume(topic, 1, "read_committed")) == [b"committed"]
    assert values(native.consume(topic)) == [b"committed"]


def test_offsets_in_transactions(client, native):
    """Commit a group's offsets together with records"""
    topic, group = native.topic(), new_name()
    native.produce(topic, [Record(None, b"input")] * 7)
    native.commit(group, topic, 1)
    client.transaction(topic, [b"output"], commit=False, group=group)
    native.settle(topic)
    assert native.committed(group) == {0: 1}
    client.transaction(topic, [b"output"], group=group)
    native.settle(topic)
    assert native.committed(group) == {0: 7}


def test_fencing(client, native):
    """A new producer with the same `transactional.id` fences the old one"""
    topic = native.topic()
    with pytest.raises(client.error, match=r"(?i)fenced"):
        client.transaction(topic, [b"old"], meanwhile=lambda: client.transaction(topic, [b"new"]))
    native.settle(topic)
    assert values(native.consume(topic)) == [b"new"]
