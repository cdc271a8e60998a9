"""``millstream cluster replicate`` while the cluster changes under it."""

import json
from contextlib import nullcontext
from types import SimpleNamespace

import pytest

from millstream import TimedOutError, UnknownTopicError
from millstream._admin.types import BrokerInfo, PartitionReassignments, ReassignmentInfo
from millstream._client.cluster import NodeInfo, PartitionInfo, TopicInfo
from millstream_server.cli.commands.clusters import replicate
from millstream_server.cli.invocation.invocation import Invocation
from millstream_server.cli.main import main


class FakeAdmin:
    """Three brokers, of which the first has all partitions. A reassignment completes when it has
    been listed twice, unless a broker is down."""

    def __init__(self):
        self.replicas = {(topic, number): (1,) for topic in "abc" for number in range(150)}
        self.moving = {}
        self.listed = set()
        self.broker_ids = (1, 2, 3)
        self.down = set()
        self.silent = set()
        self.ports = {}
        self.most_moving = 0
        self.elections = 0
        self.before_start = self.after_start = lambda: None

    def describe_caller(self):
        return SimpleNamespace(authorization_mode="off")

    def describe_log_dirs(self, node_ids, topics):
        if self.silent & set(node_ids):
            raise TimedOutError("the call timed out")
        return []

    def describe_brokers(self):
        nodes = (
            NodeInfo(
                one,
                "",
                self.ports.get(one, 9092),
                roles=frozenset({"broker"}),
                fenced=one in self.down,
            )
            for one in self.broker_ids
        )
        return [BrokerInfo(node, 0, 0, 0) for node in nodes]

    def list_topics(self, include_internal):
        topics = {}
        for (topic, number), ids in (self.replicas | self.moving).items():
            topics.setdefault(topic, []).append(PartitionInfo(number, 1, 0, replica_ids=ids))
        return [TopicInfo(name, b"", tuple(found), False, {}) for name, found in topics.items()]

    def list_partition_reassignments(self, topics=()):
        if not self.down:
            self.replicas |= {
                place: self.moving.pop(place) for place in self.listed & {*self.moving}
            }
        self.listed = set(self.moving)
        found = (
            ReassignmentInfo(*place, ids, (2, 3), (), (1,)) for place, ids in self.moving.items()
        )
        return PartitionReassignments(tuple(found), 0)

    def alter_partition_reassignments(self, targets, **options):
        self.before_start()
        if not targets.keys() <= self.replicas.keys():
            raise UnknownTopicError("no such topic")
        self.moving |= targets
        self.most_moving = max(self.most_moving, len(self.moving))
        self.after_start()
        return targets

    def elect_leaders(self, kind, partitions, validate_only):
        assert not validate_only
        assert (kind, partitions, self.moving) == ("preferred", None, {})
        self.elections += 1
        return {}


@pytest.fixture
def admin(monkeypatch):
    fake = FakeAdmin()
    monkeypatch.setattr(Invocation, "admin", lambda self: nullcontext(fake))
    monkeypatch.setattr(replicate, "_WAIT_PERIOD_S", 0)
    return fake


@pytest.fixture
def run(capsys):
    def command(output="json"):
        code = main(["cluster", "replicate", "--timeout", "1ms", "--format", output])
        return code, *capsys.readouterr()

    return command


def test_many_partitions_are_replicated_in_batches_with_even_leaders(admin, run):
    code, out, _ = run()
    assert (code, admin.most_moving, admin.elections) == (0, 200, 1)
    shown = json.loads(out)["partitions"]
    assert {(one["topic"], one["partition"]): tuple(one["replicaIds"]) for one in shown} == (
        admin.replicas
    )
    leaders = [ids[0] for ids in admin.replicas.values()]
    assert [leaders.count(one) for one in (1, 2, 3)] == [150] * 3


def test_a_topic_that_is_deleted_meanwhile_is_skipped(admin, run):
    def delete():
        admin.replicas = {place: ids for place, ids in admin.replicas.items() if place[0] != "a"}

    admin.before_start = delete
    code, out, _ = run()
    assert (code, [one["topic"] for one in json.loads(out)["topics"]]) == (0, ["b", "c"])


def test_a_cancelled_reassignment_is_reported_and_not_restarted(admin, run):
    admin.after_start = lambda: admin.moving.pop(("a", 7), None)
    code, _, err = run()
    assert (code, admin.replicas["a", 7]) == (1, (1,))
    assert "1 partition, such as a:7, did not get 3 replicas" in err


def test_a_broker_that_fails_meanwhile_is_named_and_a_second_run_finishes(admin, run):
    admin.after_start = lambda: admin.down.add(3)
    code, _, err = run()
    assert code == 1
    assert "200 partitions cannot finish replicating, because broker 3 is down" in err
    admin.down.clear()
    admin.after_start = lambda: None
    assert run()[0] == 0
    assert {len(ids) for ids in admin.replicas.values()} == {3}


def test_a_broker_that_does_not_respond_gets_no_replica_and_no_leadership(admin, run):
    admin.silent = {3}
    code, _, err = run()
    assert (code, admin.most_moving, admin.elections) == (1, 0, 0)
    assert "because broker 3 is not responding at the address in advertised.listeners" in err


def test_no_leadership_moves_to_a_replica_that_the_client_cannot_reach(admin, run):
    admin.replicas = {("a", 0): (3, 2, 1)}
    admin.ports = {3: 0}
    code, _, err = run()
    assert (code, admin.elections) == (1, 0)
    assert "no leadership can be moved, because broker 3 is missing this client's listener" in err


def test_a_single_broker_is_named_as_the_reason_why_nothing_is_raised(admin, run):
    admin.broker_ids = (1,)
    code, _, err = run("table")
    assert (code, err.startswith("Only one broker is registered")) == (0, True), err


def test_a_broker_that_is_down_gets_a_hint_even_if_nothing_needs_raising(admin, run):
    admin.replicas, admin.down = {("a", 0): (1, 2, 3)}, {2}
    code, _, err = run()
    assert code == 0
    assert (
        "broker 2 is down; if a machine is gone for good, `millstream broker decommission 2`" in err
    )
