"""A planned move waits for the leader's report, and a failover does not."""

import pytest

from millstream_metadata.decisions.elections import balancing, impaired_leader_elections
from millstream_metadata.delta import delta_between
from millstream_metadata.image import Image, Trim
from millstream_metadata.image_codec import decode_image, encode_image
from millstream_metadata.metadata_version import HANDOVER_VERSION
from millstream_metadata.pending_handovers import PendingHandovers
from millstream_protocol.v1 import controller_service_pb2 as pb
from millstream_server.cluster.session.leader_moves import await_leader_moves
from tests.fakes import metadata_images as images
from tests.fakes.metadata_requests import execute
from tests.fakes.moved_partitions import cluster, in_sync, move, partition

TOPIC = images.topic_id(1)
ELECTION = pb.ExecuteRequest(
    elect_leaders={"kind": "ELECTION_KIND_PREFERRED", "partitions": [{"topic_id": TOPIC}]}
)
DRAIN = pb.ExecuteRequest(drain_broker={"node_id": 1})
MOVES = {"election": ELECTION, "drain": DRAIN, "reassignment": move(2, 3)}


def led_by_1(version: int = HANDOVER_VERSION) -> Image:
    """Broker 1 leads, and broker 2 is the preferred leader."""
    image, _ = execute(cluster((1, 2, 3)), move(2, 3, 1))
    return images.after(image, images.raise_version(image, version))


def handing_over(kind: str) -> Image:
    return execute(led_by_1(), MOVES[kind])[0]


def report(image: Image, *lagging_ids: int) -> pb.ExecuteRequest:
    state = partition(image)
    request = pb.ReportHandovers(node_id=1, node_epoch=image.nodes[1].epoch)
    request.handovers.add(
        topic_id=TOPIC,
        leader_epoch=state.leader_epoch,
        partition_epoch=state.partition_epoch,
        lagging_replica_ids=lagging_ids,
    )
    return pb.ExecuteRequest(report_handovers=request)


def reported(image: Image, *lagging_ids: int) -> Image:
    return execute(image, report(image, *lagging_ids))[0]


def settled_leader(image: Image) -> int | None:
    assert partition(image).handover is None
    return partition(image).leader_id


@pytest.mark.parametrize("kind", MOVES)
def test_the_leadership_moves_only_after_the_report(kind: str) -> None:
    image = handing_over(kind)
    assert partition(image).leader_id == 1
    assert partition(decode_image(encode_image(image))) == partition(image)
    assert not balancing(image)
    assert not impaired_leader_elections(image, [1])
    after = reported(image)
    assert settled_leader(after) == 2
    assert partition(after).leader_epoch == partition(image).leader_epoch + 1


@pytest.mark.parametrize("kind", MOVES)
def test_the_leadership_moves_at_once_while_older_nodes_may_run(kind: str) -> None:
    assert settled_leader(execute(led_by_1(HANDOVER_VERSION - 1), MOVES[kind])[0]) == 2


@pytest.mark.parametrize("kind", MOVES)
def test_a_failover_does_not_wait_for_a_handover(kind: str) -> None:
    image = handing_over(kind)
    assert settled_leader(images.after(image, images.fence(image, 1))) == 2


@pytest.mark.parametrize("kind", MOVES)
def test_an_isr_change_keeps_the_handover_and_invalidates_earlier_reports(kind: str) -> None:
    image = handing_over(kind)
    changed = in_sync(image, 1, 2)
    assert partition(changed).handover == partition(image).handover
    assert execute(changed, report(image))[0] is changed


@pytest.mark.parametrize("kind", ["drain", "reassignment"])
def test_a_replica_that_has_caught_up_is_chosen_if_there_is_one(kind: str) -> None:
    assert settled_leader(reported(handing_over(kind), 2)) == 3
    assert settled_leader(reported(handing_over(kind), 2, 3)) == 2


def test_an_election_never_chooses_a_successor_that_lags() -> None:
    image = handing_over("election")
    assert settled_leader(reported(image, 2)) == 1
    assert settled_leader(reported(image, 3)) == 2
    assert settled_leader(reported(execute(image, DRAIN)[0], 2)) == 3


def test_the_eligible_replica_that_has_caught_up_succeeds_the_last_isr_member() -> None:
    image, _ = execute(in_sync(led_by_1(), 1), DRAIN)
    assert settled_leader(reported(image, 2)) == 3


def test_the_duration_of_a_handover_outlasts_isr_changes_but_not_a_restart() -> None:
    image = handing_over("drain")
    pending = PendingHandovers()
    pending.update(delta_between(led_by_1(), image), 100)
    pending.update(delta_between(image, in_sync(image, 1, 2)), 200)
    assert [duration for *_, duration in pending.durations(500)] == [400]
    pending.restart(450)
    assert [duration for *_, duration in pending.durations(500)] == [50]


def test_the_leader_stays_if_the_reassignment_is_cancelled() -> None:
    image, _ = execute(handing_over("reassignment"), move())
    assert settled_leader(reported(image)) == 1


def test_the_last_isr_member_hands_over_only_if_an_eligible_replica_is_running() -> None:
    image = in_sync(led_by_1(), 1)
    assert partition(execute(image, DRAIN)[0]).handover is not None
    image = images.after(image, images.fence(image, 2), images.fence(image, 3))
    assert settled_leader(execute(image, DRAIN)[0]) is None


@pytest.mark.parametrize("kind", ["election", "drain"])
async def test_the_response_waits_for_the_handover(kind: str) -> None:
    image, response = execute(led_by_1(), MOVES[kind])
    after = reported(image)

    async def image_at(version: int) -> Image:
        return image if version <= image.version else after

    await await_leader_moves(MOVES[kind], response, image_at)
    assert response.version == after.version


async def test_an_election_fails_and_the_leader_stays_if_the_successor_fails() -> None:
    image, response = execute(led_by_1(), ELECTION)
    after = reported(images.after(image, images.fence(image, 2)))

    async def image_at(_: int) -> Image:
        return after

    await await_leader_moves(ELECTION, response, image_at)
    (result,) = response.elect_leaders.results
    assert result.error
    assert result.leader_id == settled_leader(after) == 1
    everything = pb.ExecuteRequest(elect_leaders={"kind": "ELECTION_KIND_PREFERRED"})
    _, response = execute(led_by_1(), everything)
    await await_leader_moves(everything, response, image_at)
    assert not response.elect_leaders.results


def test_a_stored_trim_outlasts_its_leader_and_late_reports() -> None:
    image = led_by_1()
    epoch = partition(image).leader_epoch

    def trim(offset: int) -> pb.ExecuteRequest:
        request = pb.ReportTrims(node_id=1, node_epoch=image.nodes[1].epoch)
        request.trims.add(topic_id=TOPIC, leader_epoch=epoch, start_offset=offset)
        return pb.ExecuteRequest(report_trims=request)

    for request in (trim(50), trim(40), DRAIN):
        image, _ = execute(image, request)
    image, _ = execute(reported(image), trim(60))
    assert partition(decode_image(encode_image(image))).trims == (Trim(epoch, 50),)
