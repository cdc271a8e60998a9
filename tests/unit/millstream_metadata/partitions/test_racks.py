"""Every way of placing replicas spreads them over racks as well as the brokers allow.

Each seed gives a cluster with uneven racks, paths, brokers without a rack and brokers that are
down. The best spread is found by trying all sets of brokers.
"""

from collections import Counter
from itertools import combinations
from random import Random

import pytest

from millstream.v1 import metadata_service_pb2 as public
from millstream_metadata.decisions.decision import ClusterDefaults
from millstream_metadata.decisions.reassignments import decommissioning
from millstream_metadata.partitions.placement import even_out, raise_replication
from millstream_metadata.partitions.redundancy import BrokerLayout
from millstream_protocol.v1 import controller_service_pb2 as pb
from tests.fakes import metadata_images as images
from tests.fakes import metadata_requests

pytestmark = pytest.mark.slow

ID = images.topic_id(7)
SEEDS = range(60)
NAMES = (
    ("h1", "h2"),
    ("h1", "h2", "h3"),
    ("h1", "h2", "h3", "h4"),
    ("h1", "h2", ""),
    ("a/1", "a/2", "a/3", "b/1", "b/2", "c/1"),
)


class World:
    """A random cluster, whose brokers are all up at first."""

    def __init__(self, seed):
        self.random = random = Random(seed)
        names = random.choice(NAMES)
        self.racks = {one: random.choice(names) for one in range(1, random.randint(5, 9) + 1)}
        self.factor = random.randint(2, 4)
        self.defaults = ClusterDefaults(
            auto_create_topics=True,
            partition_count=7,
            replication_factor=self.factor,
            offsets_topic_replication_factor=self.factor,
        )
        self.image = images.image_with()
        for node_id, rack in self.racks.items():
            self.apply(images.register(node_id, rack=rack))
            self.apply(images.unfence(self.image, node_id))

    def apply(self, *commands):
        if commands:
            self.image = images.after(self.image, *commands)

    def execute(self, **kind):
        request = pb.ExecuteRequest(**kind)
        self.image, _ = metadata_requests.execute(
            self.image, request, defaults=self.defaults, topic_id=ID
        )

    def create(self, factor=0):
        self.execute(create_topic=public.CreateTopicRequest(name="logs", replication_factor=factor))

    def fail(self):
        """Fence nothing, one broker or a whole rack, but never broker 1. Returns the ids."""
        victim = self.random.choice(list(self.racks))
        rack = [one for one in self.racks if self.racks[one] == self.racks[victim]]
        down = set(self.random.choice(([], [victim], rack))) - {1}
        for one in down:
            self.apply(images.fence(self.image, one))
        return down

    def change_factor(self, factor):
        wanted = [
            public.PartitionReassignment(topic_id=ID, partition=number, replication_factor=factor)
            for number in range(len(self.targets()))
        ]
        request = public.AlterPartitionReassignmentsRequest(partitions=wanted)
        self.execute(alter_partition_reassignments=request)

    def targets(self):
        return [partition.target for partition in self.image.topics[ID].partitions]

    def random_partitions(self, sizes):
        return {
            (f"topic-{number % 3}", number): tuple(
                self.random.sample(list(self.racks), self.random.choice(sizes))
            )
            for number in range(20)
        }

    def cost(self, replicas):
        """The numbers of pairs of replicas that share a rack, and that share a zone."""
        pairs = list(combinations([self.racks[one] for one in replicas if self.racks[one]], 2))
        return sum(a == b for a, b in pairs), sum(
            a.split("/")[0] == b.split("/")[0] for a, b in pairs
        )

    def best(self, factor, among=None, kept=()):
        others = [one for one in among or self.racks if one not in kept]
        return min(self.cost((*kept, *more)) for more in combinations(others, factor - len(kept)))

    def check(self, targets, among=None):
        best = self.best(self.factor, among)
        for replicas in targets:
            assert len(set(replicas)) == self.factor
            assert self.cost(replicas) == best, (replicas, self.racks)


@pytest.fixture(params=SEEDS)
def world(request):
    return World(request.param)


@pytest.mark.parametrize(
    "kind",
    [
        {"create_topic": public.CreateTopicRequest(name="logs")},
        {"auto_create_topic": pb.AutoCreateTopic(name="logs")},
        {"ensure_offsets_topic": pb.EnsureOffsetsTopic()},
    ],
    ids=["requested", "automatic", "offsets"],
)
def test_a_new_topic_is_spread_even_while_brokers_are_down(world, kind):
    down = world.fail()
    world.execute(**kind)
    world.check(world.targets())
    for partition in world.image.topics[ID].partitions:
        assert set(partition.isr) == set(partition.target) - down
        assert partition.leader_id == partition.target[0]


def test_a_broker_that_is_down_gets_a_replica_only_for_a_better_spread(world):
    down = world.fail()
    up = [one for one in world.racks if one not in down]
    world.create()
    if len(up) >= world.factor and world.best(world.factor, up) == world.best(world.factor):
        assert all(down.isdisjoint(replicas) for replicas in world.targets())
    else:
        assert all(not down.isdisjoint(replicas) for replicas in world.targets())


def test_added_partitions_are_spread(world):
    world.create()
    world.fail()
    world.execute(create_partitions=public.CreatePartitionsRequest(topic_id=ID, partition_count=15))
    world.check(world.targets())


def test_a_higher_replication_factor_is_spread(world):
    world.create(1)
    world.fail()
    world.change_factor(world.factor)
    world.check(world.targets())


def test_a_lower_replication_factor_keeps_the_replicas_that_are_spread_best(world):
    before = [tuple(world.random.sample(list(world.racks), 5)) for _ in range(7)]
    world.apply(images.add_topic(7, *before))
    world.fail()
    world.change_factor(world.factor)
    for old, new in zip(before, world.targets(), strict=True):
        assert set(new) <= set(old)
        world.check([new], among=old)


def test_decommissioning_waits_for_a_broker_rather_than_crowding_a_rack(world):
    world.create()
    down = world.fail()
    world.execute(decommission_broker=public.DecommissionBrokerRequest(node_id=1))
    others = list(world.racks)[1:]
    world.apply(*decommissioning(world.image, world.defaults, 100))
    world.check([replicas for replicas in world.targets() if 1 not in replicas], others)
    for one in down:
        world.apply(images.unfence(world.image, one))
    world.apply(*decommissioning(world.image, world.defaults, 100))
    assert all(1 not in replicas for replicas in world.targets())
    world.check(world.targets(), others)


def test_balancing_repairs_any_placement(world):
    partitions = world.random_partitions([world.factor])
    after = partitions | even_out(partitions, world.racks)
    world.check(after.values())
    assert even_out(after, world.racks) == {}


def test_raising_all_topics_keeps_their_replicas_and_spreads_the_new_ones(world):
    partitions = world.random_partitions([1, 2, 3, 4])
    raised = raise_replication(
        partitions, world.factor, world.racks, destinations=world.racks, down=world.fail()
    )
    assert raised.keys() == {place for place, ids in partitions.items() if len(ids) < world.factor}
    for place, replicas in raised.items():
        assert set(partitions[place]) < set(replicas)
        assert len(set(replicas)) == world.factor
        assert world.cost(replicas) == world.best(world.factor, kept=partitions[place])


def test_a_partition_counts_as_crowded_exactly_if_a_better_spread_exists(world):
    layout = BrokerLayout(world.racks, world.racks)
    best = world.best(world.factor)
    for replicas in combinations(world.racks, world.factor):
        assert layout.is_crowded(replicas) == (world.cost(replicas) > best)


@pytest.mark.parametrize("brokers", [3, 4, 5, 6])
def test_raising_the_topics_of_one_broker_balances_replicas_and_leaders(brokers):
    partitions = {("wide", number): (1,) for number in range(60)}
    partitions |= {(f"narrow-{number}", 0): (1,) for number in range(60)}
    racks = dict.fromkeys(range(1, brokers + 1), "")
    raised = raise_replication(partitions, 3, racks, destinations=racks, down=())
    held = Counter(one for replicas in raised.values() for one in replicas)
    assert {held[one] for one in racks if one != 1} == {240 // (brokers - 1)}
    leaders = Counter(replicas[0] for replicas in raised.values())
    assert all(abs(leaders[one] - 120 / brokers) <= 2 for one in racks), leaders
