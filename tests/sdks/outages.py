"""Faults that take a cluster seconds, so the clients of all languages go through each together."""

import os
import signal
import time
from contextlib import contextmanager

from millstream import Producer, TopicPartition
from tests.sdks.driver import PATIENCE_S, record

# Far beyond the patience of a test, so that no time-out gets a client away from a frozen broker.
_NEVER = {"request_timeout_ms": 100_000, "keepalive_timeout_ms": 100_000}
_TIMEOUTS = {
    # Its pings are fixed, and fail after 40 s.
    "go": {"request_timeout_ms": 100_000, "delivery_timeout_ms": 30_000},
}


@contextmanager
def frozen(*pids):
    try:
        for pid in pids:
            os.kill(pid, signal.SIGSTOP)
        yield
    finally:
        for pid in pids:
            os.kill(pid, signal.SIGCONT)


@contextmanager
def freeze_a_broker(cluster, stage, drivers):
    """Each driver gets a topic and a group, and has read a record of each of three partitions when
    the only broker that it was told of freezes. Yields (driver, topic, member id) by language."""
    broker, cases = cluster.plan.with_role("broker")[0], {}
    address = cluster.bootstrap_servers.split(",")[0]
    for language, driver in drivers.items():
        topic, keys = stage.topic(3), _TIMEOUTS.get(language, _NEVER)
        assert broker.node_id in {one.leader_id for one in stage.describe(topic).partitions}
        # Not the name that the broker advertises.
        driver.producer(bootstrap_servers=address.replace("127.0.0.1", "localhost"), **keys)
        driver.consumer(topic, group_id=topic, bootstrap_servers=address, **keys)
        driver.deliver(record(topic, b"before", partition=number) for number in range(3))
        driver.read(3)
        (group,) = stage.admin.describe_groups([topic])
        cases[language] = driver, topic, group.members[0].member_id
    with frozen(cluster.pid(broker.name)):
        for driver, topic, _ in cases.values():
            driver.send(record(topic, b"after", partition=number) for number in range(3))
        yield cases


def cut_a_log(cluster, stage, drivers):
    """Each driver reads five records. Behind their backs an unclean election takes three of those,
    and ten new ones follow. Returns the topic."""
    topic = stage.topic(configs={"min.insync.replicas": "1"}, replicas=2)
    leader, follower = map(cluster.node_by_id, stage.describe(topic).partitions[0].replica_ids)

    def write(value, count):
        with Producer(bootstrap_servers=stage.address) as producer:
            for _ in range(count):
                producer.send_and_wait(topic, value)

    write(b"kept", 2)
    cluster.kill(follower.name)
    write(b"lost", 3)
    for driver in drivers.values():
        driver.consumer(topic).read(5)
    with frozen(*(driver.pid for driver in drivers.values())):
        cluster.kill(leader.name)
        cluster.restart(follower.name)
        deadline_s = time.monotonic() + PATIENCE_S
        while {one.node_id for one in stage.admin.describe_cluster().nodes if one.fenced} != {
            leader.node_id
        }:
            assert time.monotonic() < deadline_s
            time.sleep(0.05)
        stage.admin.elect_leaders("unclean", {TopicPartition(topic, 0): follower.node_id})
        write(b"new", 10)
    return topic
