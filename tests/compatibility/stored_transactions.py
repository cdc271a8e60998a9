"""Stores committed, aborted and open transactions of both protocols, and reads them back.

The open transaction has a record and a pending offset. The stored contents are::

    {"committed": [value, …], "all": [value, …], "offset": number,
     "ids": {transactional id: [producer id, epoch]}}
"""

import confluent_kafka

from millstream import Admin, Consumer, NewTopic, Producer, TopicPartition
from tests.compatibility.stored import read_commits

_TOPIC = "transactions"
_GROUP = "transformers"
_INPUT = ("plain", 0)
_SDK, _KAFKA, _OPEN = "sdk", "kafka", "open"
_WAIT_S = 60
# Large values fill several segments, so that some transactions span two of them.
_PADDING = b" " * 20_000


def store_transactions(address, bootstrap, stored):
    """Return the producer of the open transaction. Keep it until the node has stopped."""
    with Admin(bootstrap_servers=address) as admin:
        admin.create_topics([NewTopic(_TOPIC, 1, configs={"segment.bytes": "65536"})])
        admin.wait_for_topics([_TOPIC])
        kept = {"committed": [], "all": []}
        _store_by_sdk(address, kept)
        opened = _store_by_kafka(bootstrap, kept)
        kept["ids"] = {one.transactional_id: _identity(one) for one in admin.list_transactions()}
    stored["transactions"] = kept
    return opened


def _values(kept, name, commit):
    values = [f"{name}-{len(kept['all']) + number}" for number in range(2)]
    kept["all"] += values
    kept["committed"] += values if commit else []
    return [value.encode() + _PADDING for value in values]


def _store_by_sdk(address, kept):
    with Producer(bootstrap_servers=address, transactional_id=_SDK) as producer:
        for commit in (True, False, True, False):
            producer.begin_transaction()
            for value in _values(kept, _SDK, commit):
                producer.send_and_wait(_TOPIC, value)
            producer.commit_transaction() if commit else producer.abort_transaction()


def _store_by_kafka(bootstrap, kept):
    consumer = confluent_kafka.Consumer({"bootstrap.servers": bootstrap, "group.id": _GROUP})
    group = consumer.consumer_group_metadata()
    consumer.close()

    def initialized(name):
        config = {"transactional.id": name, "transaction.timeout.ms": 3_600_000}
        producer = confluent_kafka.Producer({"bootstrap.servers": bootstrap, **config})
        producer.init_transactions(_WAIT_S)
        return producer

    def send(producer, values, offset):
        producer.begin_transaction()
        for value in values:
            producer.produce(_TOPIC, value)
        offsets = [confluent_kafka.TopicPartition(*_INPUT, offset)]
        producer.send_offsets_to_transaction(offsets, group, _WAIT_S)
        assert producer.flush(_WAIT_S) == 0

    producer = initialized(_KAFKA)
    send(producer, _values(kept, _KAFKA, commit=True), 5)
    producer.commit_transaction(_WAIT_S)
    kept["offset"] = 5
    send(producer, _values(kept, _KAFKA, commit=False), 6)
    producer.abort_transaction(_WAIT_S)
    opened = initialized(_OPEN)
    send(opened, _values(kept, _OPEN, commit=False), 7)
    return opened


def _identity(transaction):
    return [transaction.producer_id, transaction.producer_epoch]


def check_transactions(address, bootstrap, kept):
    """The node must not let the transactional ids expire."""
    with Admin(bootstrap_servers=address) as admin:
        found = {one.transactional_id: _identity(one) for one in admin.list_transactions()}
    # The timeout may already have aborted the open transaction, which raises its epoch.
    assert found.pop(_OPEN)[0] == kept["ids"][_OPEN][0]
    assert found == {name: kept["ids"][name] for name in (_SDK, _KAFKA)}
    check_outcomes(address, bootstrap, kept)


def check_outcomes(address, bootstrap, kept):
    """A commit must not revive the records or the offset of the transaction that was open."""
    with (
        Producer(bootstrap_servers=address, transactional_id=_OPEN) as producer,
        producer.transaction(),
    ):
        producer.send(_TOPIC, b"last")
    for level, name in (("read_committed", "committed"), ("read_uncommitted", "all")):
        expected = [*kept[name], "last"]
        assert _read_by_sdk(address, level) == expected
        assert _read_by_kafka(bootstrap, level) == expected
    assert read_commits(address, _GROUP) == {_INPUT: kept["offset"]}


def _until_last(poll):
    values = []
    while values[-1:] != ["last"]:
        received = poll()
        assert received, f"only these records came: {values}"
        values += [value.decode().rstrip() for value in received]
    return values


def _read_by_sdk(address, level):
    with Consumer(
        bootstrap_servers=address, auto_offset_reset="earliest", isolation_level=level
    ) as consumer:
        consumer.assign([TopicPartition(_TOPIC, 0)])
        return _until_last(lambda: [one.value for one in consumer.consume(1, _WAIT_S)])


def _read_by_kafka(bootstrap, level):
    config = {"group.id": "unused", "enable.auto.commit": False, "isolation.level": level}
    consumer = confluent_kafka.Consumer({"bootstrap.servers": bootstrap, **config})
    try:
        consumer.assign([confluent_kafka.TopicPartition(_TOPIC, 0, 0)])
        return _until_last(lambda: [one.value() for one in consumer.consume(1, _WAIT_S)])
    finally:
        consumer.close()
