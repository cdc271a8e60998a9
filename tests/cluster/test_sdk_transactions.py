"""The Python SDK processes each record exactly once while nodes and the application are killed."""

import subprocess
import sys
from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager

import pytest

from millstream import Admin, Consumer, NewTopic, Producer, ProducerFencedError
from millstream_server.local_cluster.supervisor import LocalCluster
from tests.cluster.replicated import TOPIC, wait_in_sync
from tests.waiting import wait_until

pytestmark = pytest.mark.slow

# Writes each record to two partitions, and aborts every fifth transaction.
WORKER = """
import itertools, sys
from millstream import Consumer, Producer, TransactionAbortedError

servers, name = sys.argv[1:]
with (
    Producer(bootstrap_servers=servers, transactional_id=name) as producer,
    Consumer(
        "logs",
        bootstrap_servers=servers,
        group_id="workers",
        group_instance_id=name,
        auto_offset_reset="earliest",
        enable_auto_commit=False,
    ) as consumer,
):
    numbers = itertools.count(1)
    while True:
        try:
            with producer.transaction(consumer, max_records=50) as records:
                for record in records:
                    for partition in (record.partition, (record.partition + 1) % 3):
                        producer.send("copies", record.value, partition=partition)
                if next(numbers) % 5 == 0:
                    producer.flush()
                    raise InterruptedError
        except (TransactionAbortedError, InterruptedError):
            continue
"""


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[LocalCluster]:
    folder = tmp_path_factory.mktemp("transactions")
    with LocalCluster.create(folder, metadata=1, brokers=3, coordinators=2) as running:
        running.start()
        running.wait_ready()
        yield running


def test_transactions_and_fencing_survive_the_loss_of_the_coordinator(
    cluster: LocalCluster,
) -> None:
    servers = cluster.bootstrap_servers
    settings = {"transactional_id": "shop", "transaction_timeout_ms": 600_000}
    with (
        Admin(bootstrap_servers=servers) as admin,
        Producer(bootstrap_servers=servers, **settings) as first,
        Producer(bootstrap_servers=servers, **settings) as second,
    ):
        admin.create_topics([NewTopic("orders", 3, 3)])

        def write(producer: Producer, value: bytes, partitions: range = range(3)) -> None:
            for partition in partitions:
                producer.send_and_wait("orders", value, partition=partition)

        @contextmanager
        def without_coordinator() -> Iterator[None]:
            name = cluster.node_by_id(admin.describe_transaction("shop").coordinator_id).name
            cluster.kill(name)
            yield
            cluster.restart(name)
            cluster.wait_ready()

        with first.transaction():
            write(first, b"before")
        with without_coordinator(), first.transaction():
            write(first, b"between")
        first.begin_transaction()
        write(first, b"during")
        with without_coordinator():
            first.commit_transaction()
        first.begin_transaction()
        write(first, b"zombie", range(2))
        with without_coordinator():
            with second.transaction():
                write(second, b"successor")
            with pytest.raises(ProducerFencedError):
                first.commit_transaction()
    with Consumer("orders", bootstrap_servers=servers, auto_offset_reset="earliest") as consumer:
        records = consumer.consume(12, timeout=90)
    for partition in range(3):
        found = [record.value for record in records if record.partition == partition]
        assert found == [b"before", b"between", b"during", b"successor"]


@pytest.mark.full
def test_each_record_is_copied_exactly_once_through_kills(cluster: LocalCluster) -> None:
    servers = cluster.bootstrap_servers
    workers: dict[str, subprocess.Popen[bytes]] = {}
    sent: list[bytes] = []
    copies: Counter[bytes] = Counter()

    def restart_worker(name: str) -> None:
        if name in workers:
            workers[name].kill()
            workers[name].wait()
        workers[name] = subprocess.Popen([sys.executable, "-c", WORKER, servers, name])

    def feed() -> None:
        """Send more records, and return while the workers are processing them."""
        before = copies.total()
        values = [b"%d" % (len(sent) + number) for number in range(1_500)]
        source.send_many(TOPIC, values, values).result()
        sent.extend(values)
        wait_until(lambda: read() > before, "more copies", pause_s=0)

    def read() -> int:
        assert [worker.poll() for worker in workers.values()] == [None] * len(workers)
        copies.update(record.value for record in reader.consume(100_000, timeout=0.02))
        return copies.total()

    def is_finished() -> bool:
        read()
        offsets = admin.list_group_offsets("workers")
        return sum(one.offset for one in offsets.values()) == len(sent)

    with (
        Admin(bootstrap_servers=servers) as admin,
        Producer(bootstrap_servers=servers) as source,
        Consumer(bootstrap_servers=servers, auto_offset_reset="earliest") as reader,
    ):
        admin.create_topics([NewTopic(TOPIC, 3, 3), NewTopic("copies", 3, 3)])
        reader.subscribe(["copies"])
        try:
            restart_worker("a")
            feed()
            restart_worker("b")
            feed()
            coordinator_id = admin.describe_transaction("a").coordinator_id
            leader_id = admin.describe_topics(["copies"])[0].partitions[0].leader_id
            for node_id in (coordinator_id, leader_id):
                name = cluster.node_by_id(node_id).name
                feed()
                cluster.kill(name)
                feed()
                restart_worker("a")
                cluster.restart(name)
                wait_in_sync(cluster)
            wait_until(is_finished, "the offsets of all records")
            # Every committed copy comes before these records in its partition.
            for partition in range(3):
                source.send("copies", b"end", partition=partition)
            wait_until(lambda: read() and copies[b"end"] == 3, "the end", pause_s=0)
        finally:
            for worker in workers.values():
                worker.kill()
                worker.wait()
    assert copies == Counter({**dict.fromkeys(sent, 2), b"end": 3})
