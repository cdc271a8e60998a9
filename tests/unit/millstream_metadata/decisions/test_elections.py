"""Elections on request: of preferred leaders, and unclean ones that may lose records."""

import pytest
from msgspec.structs import replace

from millstream.v1 import errors_pb2
from millstream.v1 import metadata_service_pb2 as public
from millstream_metadata.commands.apply import Applied
from millstream_metadata.decisions.elections import (
    ELECTIONS_MAX,
    balancing,
    impaired_leader_elections,
    logs_to_compare,
    unbalanced,
)
from millstream_metadata.decisions.replica_logs import LogExtent, ReplicaLogs
from millstream_metadata.delta import CLEAN, PREFERRED, RECOVERED, UNCLEAN, LossyElection
from millstream_metadata.image import Image, PartitionState
from millstream_metadata.topics.stored_configs import TIERED
from millstream_protocol.errors import ServiceError
from millstream_protocol.v1 import controller_service_pb2 as pb
from millstream_protocol.v1 import metadata_command_pb2 as command_pb
from tests.fakes import metadata_images as images
from tests.fakes.metadata_requests import execute

TOPIC = images.topic_id(1)


def cluster(*replicas: tuple[int, ...], min_isr: int = 1, flush_mode: str = "fsync") -> Image:
    return images.after(
        images.image_with(1, 2, 3),
        images.add_topic(1, *replicas, min_isr=min_isr, flush_mode=flush_mode),
    )


def partition(image: Image, number: int = 0) -> PartitionState:
    return image.topics[TOPIC].partitions[number]


def fenced(image: Image, *node_ids: int) -> Image:
    for node_id in node_ids:
        image = images.after(image, images.fence(image, node_id))
    return image


def unfenced(image: Image, *node_ids: int) -> Image:
    for node_id in node_ids:
        image = images.after(image, images.unfence(image, node_id))
    return image


def elect(kind: str, *targets: tuple[int, int | None]) -> pb.ExecuteRequest:
    return pb.ExecuteRequest(
        elect_leaders=public.ElectLeadersRequest(
            kind=public.ElectionKind.Value(f"ELECTION_KIND_{kind}"),
            partitions=[
                public.ElectionTarget(topic_id=TOPIC, partition=number, replica_id=replica_id)
                for number, replica_id in targets
            ],
        )
    )


def errors(reply: pb.ExecuteResponse) -> list[str]:
    return [
        errors_pb2.ErrorReason.Name(one.error).removeprefix("ERROR_REASON_")
        for one in reply.elect_leaders.results
    ]


def in_sync(image: Image, number: int, *isr: int) -> Image:
    return images.after(image, images.in_sync(image, 1, number, *isr))


def moved_away() -> Image:
    """Partitions whose preferred leader is 1: one led by 2 with 1 in the ISR, one led by 2 with 1
    outside the ISR, and one led by 1."""
    image = unfenced(fenced(cluster((1, 2, 3), (1, 2, 3), (1, 3, 2)), 1), 1)
    image = in_sync(image, 0, 2, 3, 1)
    image = in_sync(image, 2, 3, 2, 1)
    image, _ = execute(image, elect("PREFERRED", (2, None)))
    return image


def test_the_preferred_replica_leads_again_where_it_is_in_sync() -> None:
    image = moved_away()
    assert [one.number for _, one in unbalanced(image)] == [0]
    before = partition(image)
    after, reply = execute(image, elect("PREFERRED"))
    assert [(one.partition, one.leader_id) for one in reply.elect_leaders.results] == [(0, 1)]
    state = partition(after)
    assert (state.leader_id, state.isr) == (1, (2, 3, 1))
    assert state.leader_epoch == before.leader_epoch + 1
    assert state.partition_epoch == before.partition_epoch + 1
    assert not state.recovering
    assert execute(after, elect("PREFERRED"))[0] is after


def test_each_named_partition_gets_a_result() -> None:
    image, reply = execute(
        moved_away(),
        elect("PREFERRED", (0, None), (1, None), (2, None), (9, None), (0, None), (1, 2)),
    )
    assert errors(reply) == [
        "UNSPECIFIED",
        "ELIGIBLE_LEADERS_NOT_AVAILABLE",
        "ELECTION_NOT_NEEDED",
        "UNKNOWN_PARTITION",
        "INVALID_REQUEST",
        "INVALID_REQUEST",
    ]
    assert [one.leader_id for one in reply.elect_leaders.results] == [1, 2, 1, 0, 0, 0]
    assert partition(image).leader_id == 1


def test_a_request_needs_a_kind_and_has_a_limit() -> None:
    image = cluster((1,))
    for request in (elect("UNSPECIFIED"), elect("PREFERRED", *[(0, None)] * 1001)):
        with pytest.raises(ServiceError) as caught:
            execute(image, request)
        assert caught.value.reason == "INVALID_REQUEST"


def test_elections_above_the_limit_are_left_for_the_next_call() -> None:
    image = cluster(*[(1, 2)] * (ELECTIONS_MAX + 5))
    image = unfenced(fenced(image, 1), 1)
    changes = [
        images.command(
            change_partition=command_pb.ChangePartition(
                topic_id=TOPIC,
                partition=one.number,
                expected_partition_epoch=one.partition_epoch,
                in_sync_replica_ids=[2, 1],
                added=[command_pb.ReplicaRegistration(node_id=1, node_epoch=1)],
            )
        )
        for one in image.topics[TOPIC].partitions
    ]
    image = images.after(image, *changes)
    assert len(balancing(image)) == ELECTIONS_MAX
    image, reply = execute(image, elect("PREFERRED"))
    assert (len(reply.elect_leaders.results), reply.elect_leaders.remaining) == (ELECTIONS_MAX, 5)
    image, reply = execute(image, elect("PREFERRED"))
    assert (len(reply.elect_leaders.results), reply.elect_leaders.remaining) == (5, 0)
    assert not balancing(image)


def lost() -> Image:
    """The last in-sync replica, 1, is down; 2 and 3 are up but lack records."""
    image = in_sync(cluster((1, 2, 3)), 0, 1)
    return fenced(image, 1)


def test_after_an_unclean_election_only_the_leader_has_a_place() -> None:
    image = lost()
    assert (partition(image).leader_id, partition(image).elr) == (None, (1,))
    image, reply = execute(image, elect("UNCLEAN", (0, 3)))
    assert errors(reply) == ["UNSPECIFIED"]
    state = partition(image)
    assert (state.leader_id, state.isr, state.elr, state.last_known_elr) == (3, (3,), (), ())
    assert state.recovering
    image = unfenced(image, 1)
    assert partition(image).leader_id == 3
    assert partition(image).elr == ()


def reported(image: Image, *extents: tuple[int | None, int] | None) -> ReplicaLogs:
    """The logs of partition 0 on brokers 2, 3 and so on."""
    return ReplicaLogs(
        image,
        {
            node_id: {(TOPIC, 0): extent and LogExtent(*extent)}
            for node_id, extent in enumerate(extents, 2)
        },
    )


@pytest.mark.parametrize("targets", [[], [(0, None)]])
@pytest.mark.parametrize(
    ("extents", "expected_id"),
    [
        pytest.param([(2, 50), (2, 70)], 3, id="highest offset"),
        pytest.param([(1, 900), (2, 50)], 3, id="latest epoch"),
        pytest.param([(3, 0), (2, 50)], 3, id="empty log with a later epoch"),
        pytest.param([(2, 50), (2, 50)], 2, id="first among equals"),
        pytest.param([None, (0, 0)], 3, id="offline log"),
    ],
)
def test_unless_one_is_named_the_most_complete_log_is_elected(
    targets, extents, expected_id
) -> None:
    image = lost()
    request = elect("UNCLEAN", *targets)
    assert logs_to_compare(image, request.elect_leaders) == {2: {"topic-1"}, 3: {"topic-1"}}
    after, _ = execute(image, request, logs=reported(image, *extents))
    assert partition(after).leader_id == expected_id
    request.elect_leaders.validate_only = True
    same, reply = execute(image, request, logs=reported(image, *extents))
    assert same is image
    assert [one.leader_id for one in reply.elect_leaders.results] == [expected_id]


def test_only_a_named_replica_is_elected_while_the_log_of_a_live_broker_is_unknown() -> None:
    image = lost()
    logs = reported(image, (0, 0))
    _, reply = execute(image, elect("UNCLEAN", (0, None)), logs=logs)
    assert errors(reply) == ["ELIGIBLE_LEADERS_NOT_AVAILABLE"]
    with pytest.raises(ServiceError, match="broker 3 has not reported its log of topic-1-0"):
        execute(image, elect("UNCLEAN"), logs=logs)
    assert partition(execute(image, elect("UNCLEAN", (0, 2)), logs=logs)[0]).leader_id == 2


def test_a_partition_with_only_offline_logs_is_not_left_for_another_call() -> None:
    image = fenced(in_sync(in_sync(cluster((1, 2), (1, 2)), 0, 1), 1, 1), 1)
    _, reply = execute(image, elect("UNCLEAN"), logs=reported(image, None))
    assert [one.partition for one in reply.elect_leaders.results] == [1]
    assert not reply.elect_leaders.remaining


def test_a_log_that_was_reported_before_a_restart_is_not_trusted() -> None:
    image = lost()
    logs = reported(image, (2, 50), (2, 70))
    image = unfenced(images.after(fenced(image, 3), images.register(3, incarnation=5)), 3)
    assert execute(image, elect("UNCLEAN", (0, None)), logs=logs)[0] is image


def test_an_unclean_election_is_refused_if_not_needed_or_not_possible() -> None:
    image = lost()
    _, reply = execute(image, elect("UNCLEAN", (0, 9)))
    assert errors(reply) == ["INVALID_REPLICA_ASSIGNMENT"]
    _, reply = execute(image, elect("UNCLEAN", (0, 1)))
    assert errors(reply) == ["ELIGIBLE_LEADERS_NOT_AVAILABLE"]
    _, reply = execute(cluster((1, 2)), elect("UNCLEAN", (0, 2)))
    assert errors(reply) == ["ELECTION_NOT_NEEDED"]
    _, reply = execute(fenced(image, 2, 3), elect("UNCLEAN", (0, None)))
    assert errors(reply) == ["ELIGIBLE_LEADERS_NOT_AVAILABLE"]


def test_a_damaged_only_copy_leads_only_if_an_operator_names_it() -> None:
    image = cluster((1,))
    damage = command_pb.RemoveDamagedReplica(
        topic_id=TOPIC, replica=command_pb.ReplicaRegistration(node_id=1, node_epoch=1)
    )
    image = images.after(image, images.command(remove_damaged_replica=damage))
    same, reply = execute(image, elect("UNCLEAN"))
    assert same is image
    assert not reply.elect_leaders.results
    _, reply = execute(image, elect("UNCLEAN", (0, None)))
    assert errors(reply) == ["ELIGIBLE_LEADERS_NOT_AVAILABLE"]
    image, _ = execute(image, elect("UNCLEAN", (0, 1)))
    state = partition(image)
    assert (state.leader_id, state.isr, state.recovering, state.damaged) == (1, (1,), True, ())


def applied(image: Image, command: command_pb.MetadataCommand) -> Applied:
    result = images.apply(image, command)
    assert not result.result.reason
    return result


def test_elections_are_counted_by_kind_and_lossy_ones_are_listed() -> None:
    image = cluster((1, 2), (1, 2), (1,))
    delta = applied(image, images.fence(image, 1)).delta
    assert delta.elections == {CLEAN: 2}
    assert delta.lossy_elections == ()
    image = moved_away()
    (balance,) = balancing(image)
    assert applied(image, balance).delta.elections == {PREFERRED: 1}
    order = command_pb.ElectLeader(
        topic_id=TOPIC,
        expected_partition_epoch=partition(lost()).partition_epoch,
        leader_id=2,
        unclean=True,
    )
    delta = applied(lost(), images.command(elect_leader=order)).delta
    assert delta.elections == {UNCLEAN: 1}
    assert delta.lossy_elections == (LossyElection(TOPIC, 0, 2, UNCLEAN, possible_loss=True),)
    image = fenced(cluster((1,), flush_mode="page_cache"), 1)
    image = images.after(image, images.register(1, incarnation=5, previous_epoch=1))
    delta = applied(image, images.unfence(image, 1)).delta
    assert delta.elections == {RECOVERED: 1}
    assert delta.lossy_elections == (LossyElection(TOPIC, 0, 1, RECOVERED, possible_loss=True),)


def test_each_election_that_may_lose_records_is_counted_also_while_recovering() -> None:
    image = fenced(cluster((1,), flush_mode="page_cache"), 1)
    for incarnation in (5, 6):
        known = image.nodes[1].epoch
        image = images.after(
            image, images.register(1, incarnation=incarnation, previous_epoch=known)
        )
        up = applied(image, images.unfence(image, 1))
        assert up.delta.elections == {RECOVERED: 1}
        image = fenced(up.image, 1)
    image = unfenced(image, 1)
    assert partition(image).recovering, "its leader has not changed the ISR yet"


def test_an_election_decided_on_an_old_image_is_refused() -> None:
    image = moved_away()
    (balance,) = balancing(image)
    later = in_sync(image, 0, 2, 3)
    assert images.apply(later, balance).result.reason == "VERSION_CONFLICT"
    down = images.apply(fenced(image, 1), balance)
    assert down.result.reason == "VERSION_CONFLICT"


def test_leaders_on_disks_that_refuse_appends_are_replaced_by_in_sync_replicas() -> None:
    image = cluster((1, 2, 3), (1, 3, 2), (1, 2), (2, 1, 3))
    image = in_sync(image, 2, 1)
    assert impaired_leader_elections(image, ()) == ()
    commands = impaired_leader_elections(image, {1: 5, 2: 6})
    found = [(one.elect_leader.partition, one.elect_leader.leader_id) for one in commands]
    assert found == [(0, 3), (1, 3), (3, 3)]
    assert not any(one.elect_leader.unclean for one in commands)
    after = images.after(image, *commands)
    assert impaired_leader_elections(after, {1: 5, 2: 6}) == ()
    # The only in-sync replica stays leader, because it can still be read from.
    assert partition(after, 2).leader_id == 1


def test_no_leadership_returns_to_a_disk_that_refuses_appends() -> None:
    image = moved_away()
    assert balancing(image, refusing={1: 5}) == ()
    assert len(balancing(image)) == 1


def test_all_disks_full_moves_nothing() -> None:
    assert impaired_leader_elections(cluster((1, 2, 3)), {1: 1, 2: 2, 3: 3}) == ()


def tiered(image: Image) -> Image:
    return replace(image, topics={TOPIC: replace(image.topics[TOPIC], configs={TIERED: "true"})})


@pytest.mark.parametrize(
    ("usable", "refusing", "elected"),
    [
        ({1: False, 3: True}, (), [3]),
        ({1: False, 2: True, 3: True}, (2,), [3]),
        ({1: False, 2: False, 3: False}, (), []),
        ({2: True, 3: True}, (), []),
        ({1: True, 2: False, 3: False}, (1,), [2]),
    ],
)
def test_a_tiered_partition_moves_to_a_broker_with_the_archive_unless_its_disk_is_full(
    usable: dict[int, bool], refusing: tuple[int, ...], elected: list[int]
) -> None:
    commands = impaired_leader_elections(tiered(cluster((1, 2, 3))), refusing, usable)
    assert [one.elect_leader.leader_id for one in commands] == elected


def test_a_broker_without_the_archive_leads_untiered_partitions() -> None:
    assert not impaired_leader_elections(cluster((1, 2)), (), {1: False, 2: True})
    assert balancing(moved_away(), (), {1: False, 2: True})


def test_a_tiered_partition_returns_only_to_a_broker_that_can_use_the_archive() -> None:
    image = tiered(moved_away())
    assert not balancing(image, (), {})
    assert not balancing(image, (), {1: False, 2: False})
    assert balancing(image, (), {1: True})
