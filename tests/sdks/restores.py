"""A node whose data folder is replaced while the clients of all languages keep running."""

import shutil
from typing import NamedTuple

from millstream import Producer, TopicPartition
from tests.cluster.embedded_node import EmbeddedNode
from tests.sdks.driver import Driver, poll_until, record
from tests.sdks.outages import frozen

NEW = [b"new %d" % number for number in range(10)]


class Clients(NamedTuple):
    """Both consumers have auto.offset.reset=latest. The topic's name is the group's name too."""

    topic: str
    # A producer and a group member.
    member: Driver
    # A consumer without a group.
    alone: Driver


def restore_a_backup(node, stage, languages):
    """The backup has one record and a commit after it. The clients read five more. The node is
    restored, and gets the records NEW before the clients notice. Returns Clients by language."""
    data, backup = node.folder / "data", node.folder / "backup"
    topics = _prepare(stage, languages)
    node.stop()
    shutil.copytree(data, backup)
    node.start()
    clients = _start_clients(stage, topics)
    _stop_with_records_waiting(node, clients)
    shutil.rmtree(data)
    backup.rename(data)
    with frozen(*(driver.pid for one in clients.values() for driver in (one.member, one.alone))):
        node.start()
        with Producer(bootstrap_servers=stage.address) as producer:
            for topic in topics.values():
                producer.send_many(topic, NEW)
    return clients


def empty_the_cluster(node, stage, languages):
    """The clients read five records. Then the node starts as a new cluster that has no topics.
    Returns Clients by language."""
    clients = _start_clients(stage, _prepare(stage, languages))
    _stop_with_records_waiting(node, clients)
    shutil.rmtree(node.folder / "data")
    EmbeddedNode(node.folder)  # formats the folder with a new cluster id
    node.start()
    return clients


def _prepare(stage, languages):
    topics = {language: stage.topic() for language in languages}
    with Producer(bootstrap_servers=stage.address) as producer:
        for topic in topics.values():
            producer.send_and_wait(topic, b"saved")
            stage.admin.alter_group_offsets(topic, {TopicPartition(topic, 0): 1})
    return topics


def _start_clients(stage, topics):
    clients = {}
    for language, topic in topics.items():
        member = stage.driver(language).producer()
        member.consumer(topic, group_id=topic, auto_offset_reset="latest")
        alone = stage.driver(language).consumer(topic, auto_offset_reset="latest")
        clients[language] = Clients(topic, member, alone)
    for topic, member, alone in clients.values():
        member.deliver(record(topic, b"lost") for _ in range(5))
        poll_until(lambda alone=alone: alone.assignment, alone)
        alone.records.clear()
        alone.ask("seek", topic=topic, partition=0, offset=1)
        member.read(5)
        member.ask("commit")
        alone.read(5)
    return clients


def _stop_with_records_waiting(node, clients):
    node.kill()
    for topic, member, _ in clients.values():
        member.send([record(topic, b"waiting")])
