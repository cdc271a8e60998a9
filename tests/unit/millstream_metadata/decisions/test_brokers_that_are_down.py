"""New replicas on registered brokers that are down."""

from collections import Counter

import pytest

from millstream.v1 import metadata_service_pb2 as public
from millstream_metadata.commands.apply import encode_entry
from millstream_metadata.decisions.decide import decide
from millstream_metadata.decisions.decision import ClusterDefaults
from millstream_metadata.decisions.reassignments import decommissioning
from millstream_protocol.errors import ServiceError
from millstream_protocol.v1 import controller_service_pb2 as pb
from millstream_protocol.v1 import metadata_command_pb2 as command_pb
from millstream_raft.consensus import ENTRY_BYTES_MAX
from millstream_server.broker.lifecycle.restarting import count_catching_up
from tests.fakes import metadata_images as images
from tests.fakes import metadata_requests

ID = images.topic_id(7)
AUTOMATIC = ClusterDefaults(auto_create_topics=True, replication_factor=3)
AUTO_CREATE = pb.ExecuteRequest(auto_create_topic=pb.AutoCreateTopic(name="logs"))
ENSURE = pb.ExecuteRequest(ensure_offsets_topic=pb.EnsureOffsetsTopic())


def execute(image, request):
    return metadata_requests.execute(image, request, defaults=AUTOMATIC, topic_id=ID)


def refusal(image, request):
    with pytest.raises(ServiceError) as caught:
        execute(image, request)
    return caught.value.reason


def cluster(*down, brokers=3):
    image = images.image_with(*range(1, brokers + 1))
    return images.after(image, *(images.fence(image, one) for one in down)) if down else image


def create(**fields):
    return pb.ExecuteRequest(create_topic=public.CreateTopicRequest(name="logs", **fields))


def create_on(*replicas):
    request = public.CreateTopicRequest(name="logs", replication_factor=len(replicas))
    chosen = [command_pb.ReplicaAssignment(replica_ids=replicas)]
    return pb.ExecuteRequest(
        create_assigned_topic=pb.CreateAssignedTopic(request=request, assignments=chosen)
    )


def reassign(image, **fields):
    wanted = public.PartitionReassignment(topic_id=ID, **fields)
    request = public.AlterPartitionReassignmentsRequest(partitions=[wanted])
    image, reply = execute(image, pb.ExecuteRequest(alter_partition_reassignments=request))
    return image, reply.alter_partition_reassignments.results[0]


def configure(image, configs):
    request = public.AlterConfigsRequest(topic="logs", set=configs)
    return execute(image, pb.ExecuteRequest(alter_configs=request))[0]


@pytest.mark.parametrize(
    "creation", [create(partition_count=4), create_on(3, 1, 2), AUTO_CREATE, ENSURE]
)
def test_a_broker_that_is_down_gets_replicas_outside_of_the_isr(creation):
    image, _ = execute(cluster(3), creation)
    for partition in image.topics[ID].partitions:
        assert sorted(partition.replicas) == [1, 2, 3]
        assert sorted(partition.isr) == [1, 2]
        assert partition.leader_id == partition.replicas[0]
        assert (partition.min_isr, partition.elr, partition.under_replicated) == (2, (), True)


@pytest.mark.parametrize("kind", ["drain_node", "take_log_directory_offline"])
def test_a_broker_that_is_stopping_or_has_no_disk_is_treated_as_down(kind):
    image = cluster()
    change = {kind: {"node_id": 3, "node_epoch": image.nodes[3].epoch}}
    image, _ = execute(images.after(image, images.command(**change)), create())
    assert (image.partition(ID, 0).replicas, image.partition(ID, 0).isr) == ((1, 2, 3), (1, 2))


def test_added_partitions_keep_the_replication_factor():
    image, _ = execute(cluster(), create())
    image = images.after(image, images.fence(image, 3))
    grow = public.CreatePartitionsRequest(topic_id=ID, partition_count=3)
    image, _ = execute(image, pb.ExecuteRequest(create_partitions=grow))
    found = [(sorted(one.replicas), sorted(one.isr)) for one in image.topics[ID].partitions]
    assert found == [([1, 2, 3], [1, 2])] * 3


def test_a_broker_that_returns_is_ready_once_it_has_joined_the_isr():
    image, _ = execute(cluster(3), create_on(3, 1, 2))
    image = images.after(image, images.unfence(image, 3))
    assert count_catching_up(image, 3) == 1
    image = images.after(image, images.in_sync(image, 7, 0, 1, 2, 3))
    partition = image.partition(ID, 0)
    assert partition.replicas == partition.isr == (3, 1, 2)
    assert (partition.reassignment, partition.under_replicated) == (None, False)
    assert count_catching_up(image, 3) == 0


def test_replicas_are_spread_evenly_over_the_brokers_that_are_down():
    image, _ = execute(cluster(3, 4, brokers=4), create(partition_count=6))
    held = Counter(one for partition in image.topics[ID].partitions for one in partition.replicas)
    assert held == {1: 6, 2: 6, 3: 3, 4: 3}


def test_validation_shows_the_isr_that_the_topic_would_have():
    _, reply = execute(cluster(1), create(validate_only=True))
    (planned,) = reply.create_topic.topic.partitions
    assert (planned.replica_ids, planned.in_sync_replica_ids) == ([2, 3, 1], [2, 3])


def test_the_largest_topic_fits_one_entry_and_starts_on_available_brokers_only():
    image = cluster(3)
    request = create(partition_count=AUTOMATIC.topic_partition_count_max)
    first, *others = decide(image, request, topic_id=ID, defaults=AUTOMATIC).commands
    # Voters of version 0.2.0 reject any other broker here.
    assert {one for part in first.add_topic.assignments for one in part.replica_ids} == {1, 2}
    assert {one.WhichOneof("kind") for one in others} == {"reassign_partition"}
    assert len(encode_entry([first, *others], controller_epoch=1)) < ENTRY_BYTES_MAX


def test_only_a_request_that_asks_for_too_much_gets_a_permanent_error():
    assert refusal(cluster(3), create(replication_factor=4)) == "INVALID_REPLICATION_FACTOR"
    assert refusal(cluster(2, 3), create_on(2, 3)) == "INVALID_REPLICA_ASSIGNMENT"
    assert refusal(cluster(1, 2, 3), create()) == "LEADER_NOT_AVAILABLE"
    assert refusal(cluster(brokers=2), AUTO_CREATE) == "LEADER_NOT_AVAILABLE"


def test_min_insync_replicas_follows_the_full_replication_factor():
    image, _ = execute(cluster(2, 3), create())
    assert configure(image, {"retention.ms": "5"}).partition(ID, 0).min_isr == 2
    assert configure(image, {"min.insync.replicas": "3"}).partition(ID, 0).min_isr == 3


@pytest.mark.parametrize("replica_ids", [[], [1]])
def test_replicas_that_min_insync_replicas_needs_cannot_be_dropped(replica_ids):
    image, _ = execute(cluster(2, 3), create())
    unchanged, result = reassign(image, replica_ids=replica_ids)
    assert unchanged is image
    assert "too few for min.insync.replicas=2" in str(result)
    image, _ = reassign(configure(image, {"min.insync.replicas": "1"}), replica_ids=replica_ids)
    assert image.partition(ID, 0).replicas == (1,)


@pytest.mark.parametrize("wanted", [{"replica_ids": [1, 2, 3]}, {"replication_factor": 3}])
def test_a_reassignment_may_add_a_broker_that_is_down(wanted):
    image, _ = execute(cluster(3), create_on(1, 2))
    image, _ = reassign(image, **wanted)
    assert (image.partition(ID, 0).replicas, image.partition(ID, 0).isr) == ((1, 2, 3), (1, 2))


def test_partitions_that_wait_for_a_broker_do_not_block_decommissioning():
    image, _ = execute(cluster(3, brokers=4), create_on(1, 2, 3))
    image, _ = metadata_requests.execute(
        image,
        pb.ExecuteRequest(
            create_topic=public.CreateTopicRequest(name="other", replication_factor=1)
        ),
    )
    assert image.topic("other").partitions[0].replicas == (4,)
    leave = public.DecommissionBrokerRequest(node_id=4)
    image, _ = execute(image, pb.ExecuteRequest(decommission_broker=leave))
    assert len(decommissioning(image, AUTOMATIC, ongoing_max=1)) == 1
