"""The sender when a leader is replaced without responding, or the cluster is restored."""

from millstream import OutOfOrderSequenceError
from millstream.v1 import metadata_service_pb2 as metadata
from tests.fakes.broker_log import FakeLog
from tests.fakes.produce_world import TOPIC_ID, ProduceWorld


def apply(world, **fields):
    message = metadata.WatchClusterResponse(cluster_id="c", **fields)
    world.sender.on_cluster_change(world.cluster.apply(message))


def test_a_former_leader_may_respond_until_it_is_fenced_or_overdue():
    world = ProduceWorld()
    world.send(b"a")
    world.collect()
    sent_ms = world.clock.now_ms
    assert world.sender.deposed_leaders(sent_ms) == [], "it still leads"
    world.tell_leader(2)
    assert world.sender.deposed_leaders(sent_ms - 1) == []
    assert world.sender.deposed_leaders(sent_ms) == [1]
    apply(world, version=world.version + 1, nodes=[metadata.Node(node_id=1, fenced=True)])
    assert world.sender.deposed_leaders(sent_ms - 1) == [1]


def rejected_after_a_broken_stream(world):
    """Returns a batch with an indeterminate attempt, whose retry got a sequence error."""
    world.send(b"lost")
    world.answer(*world.collect())
    batch, _ = world.send(b"waits")
    world.collect()
    world.break_stream()
    world.logs[0] = FakeLog()
    world.wait()
    world.answer(*world.collect(), "OUT_OF_ORDER_SEQUENCE")
    return batch


def test_a_batch_rejected_before_the_watch_reports_a_restore_is_stored_under_a_new_id():
    world = ProduceWorld()
    world.cluster.interrupted = True
    batch = rejected_after_a_broken_stream(world)
    assert not batch.done
    topic = metadata.Topic(name="t", topic_id=TOPIC_ID, partitions=[{"leader_id": 1}])
    nodes = [metadata.Node(node_id=1)]
    apply(world, version=1, complete=True, diverged=True, nodes=nodes, topics=[topic])
    for _ in range(3):
        world.wait()
        for sent in world.collect():
            world.answer(sent)
    assert (batch.done, batch.error, world.values()) == (True, None, [b"waits"])
    assert world.sender.identity.producer_id == 2


def test_without_a_restore_a_rejected_batch_that_may_be_stored_is_not_sent_again():
    batch = rejected_after_a_broken_stream(ProduceWorld())
    assert isinstance(batch.error, OutOfOrderSequenceError)
    assert batch.error.indeterminate
