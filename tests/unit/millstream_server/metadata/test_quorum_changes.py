"""Changes of the quorum that must be refused or that cannot finish."""

import asyncio

import pytest

from millstream.v1 import metadata_service_pb2 as public
from millstream_metadata.metadata_version import LATEST_VERSION, OLDEST_VERSION
from millstream_protocol.errors import Reason, ServiceError
from millstream_protocol.v1 import controller_service_pb2 as pb
from millstream_protocol.v1 import raft_pb2 as wire
from millstream_raft.directory_errors import ForeignDirectory
from millstream_server.node.formatting.replace_disk import supersede_folder
from millstream_server.runtime.network.channels import dial_plaintext
from tests.fakes.metadata_quorum import Quorum
from tests.fakes.raft_cluster import NodeStopped, stop_node
from tests.waiting import until

pytestmark = pytest.mark.slow

ADD, REMOVE, MOVE = public.QUORUM_CHANGE_ADD, public.QUORUM_CHANGE_REMOVE, public.QUORUM_CHANGE_MOVE


@pytest.fixture
async def quorum(tmp_path):
    made = Quorum(tmp_path, 1)
    yield made
    for node_id in list(made.apps):
        await made.stop(node_id)


@pytest.fixture
async def alter(quorum):
    view = quorum.view()

    async def call(change, node_id, address=""):
        request = public.AlterQuorumRequest(change=change, node_id=node_id, address=address)
        response = await view.alter_quorum(pb.AlterQuorumRequest(change=request), 60_000, None)
        return response.result

    yield call
    await view.stop()


async def add(alter, node_id, address):
    while (await alter(ADD, node_id, address)).catching_up:
        pass


async def test_an_added_node_becomes_a_voter_and_repeating_the_request_changes_nothing(
    quorum, alter
):
    address = quorum.prepare(2)
    await quorum.start(1)
    await quorum.start(2)
    await add(alter, 2, address)
    membership = quorum.apps[1].consensus.membership
    assert (membership.voters, membership.learners) == ({**dict(quorum.voters), 2: address}, {})
    await add(alter, 2, address)
    await alter(REMOVE, 7)
    assert quorum.apps[1].consensus.membership == membership
    with pytest.raises(ServiceError, match="quorum move"):
        await alter(ADD, 2, "127.0.0.1:1")


async def test_an_addition_supersedes_the_earlier_folders_of_the_id(quorum, alter):
    address = quorum.prepare(2)
    await quorum.start(1)
    await quorum.start(2)
    await until(lambda: quorum.apps[1].controller.image.metadata_version == LATEST_VERSION)
    await add(alter, 2, address)
    assert quorum.apps[1].consensus.membership.minimum_indexes[2] > 0


async def test_a_move_supersedes_the_old_copy_and_the_moved_folder_restarts(tmp_path):
    three = Quorum(tmp_path, 3)
    await asyncio.gather(*map(three.start, (1, 2, 3)))
    operator = three.view()
    try:
        await until(lambda: three.apps[3].controller.image.metadata_version == LATEST_VERSION)
        before = three.apps[3].consensus.membership.index
        move = public.AlterQuorumRequest(change=MOVE, node_id=3, address=dict(three.voters)[3])
        await operator.alter_quorum(pb.AlterQuorumRequest(change=move), 60_000, None)
        await three.stop(3)
        await three.start(3)
        await until(lambda: three.apps[3].consensus.committed_membership.minimum_indexes)

        consensus = three.apps[1].consensus
        await until(lambda: consensus.membership.minimum_indexes)
        hello = wire.RaftHello(from_node_id=3, membership_index=before)
        hello.metadata_versions.supported = LATEST_VERSION
        with pytest.raises(ServiceError, match="folder of node 3 is superseded"):
            consensus.check_caller(hello)
    finally:
        await operator.stop()
        await asyncio.gather(*map(three.stop, list(three.apps)))


@pytest.mark.parametrize("version", [OLDEST_VERSION, LATEST_VERSION])
async def test_only_a_stopped_voter_is_superseded_and_only_once_all_voters_can_check_it(
    tmp_path, version
):
    three = Quorum(tmp_path, 3)
    await asyncio.gather(*(three.start(node_id, version) for node_id in (1, 2, 3)))
    try:
        await until(lambda: three.active() is not None)
        leader = three.apps[three.active()]
        await until(lambda: leader.controller.image.metadata_version == version)
        lost = min({1, 2, 3} - {three.active()})
        others = {node_id: address for node_id, address in three.voters if node_id != lost}
        is_held = version == OLDEST_VERSION
        await until(lambda: leader.consensus.status().voters[lost].connected)
        assert await supersede_folder(lost, others, dial_plaintext) == is_held
        assert leader.consensus.membership.index == 0
        await three.stop(lost)
        await until(lambda: not leader.consensus.status().voters[lost].connected)
        assert await supersede_folder(lost, others, dial_plaintext)
        assert leader.consensus.membership.minimum_indexes.keys() == (set() if is_held else {lost})
    finally:
        await asyncio.gather(*map(three.stop, list(three.apps)))


async def test_a_node_that_cannot_catch_up_stays_a_learner_and_can_be_removed(quorum, alter):
    address = quorum.prepare(2)
    await quorum.start(1)
    await quorum.start(2)
    quorum.apps[2].consensus.message_arrived = lambda sender, envelope: None
    assert (await alter(ADD, 2, address)).catching_up
    consensus = quorum.apps[1].consensus
    assert consensus.membership.learners == {2: address}
    await quorum.apps[1].controller.read_barrier()  # the only voter still commits alone
    await alter(REMOVE, 2)
    assert consensus.membership.members.keys() == {1}


async def test_a_node_with_a_quorum_of_its_own_is_neither_added_nor_heard(quorum, alter):
    address = quorum.prepare(2, joins=False)
    await quorum.start(1)
    await quorum.start(2)
    with pytest.raises(ServiceError, match="format --join"):
        await alter(ADD, 2, address)
    consensus = quorum.apps[1].consensus
    assert consensus.membership.index == 0
    hello = wire.RaftHello(from_node_id=2, initial_voter_ids=[2], address=address)
    hello.metadata_versions.supported = OLDEST_VERSION - 1
    with pytest.raises(ServiceError, match="metadata version 17: upgrade the node"):
        consensus.check_caller(hello)
    hello.metadata_versions.supported = OLDEST_VERSION
    with pytest.raises(ServiceError, match="formed with the voters"):
        consensus.check_caller(hello)


@pytest.mark.parametrize(
    ("arguments", "reason"),
    [
        ((REMOVE, 1), Reason.NODE_IN_USE),
        ((MOVE, 2, "127.0.0.1:1"), Reason.UNKNOWN_NODE),
        ((ADD, 2, "elsewhere.invalid:1"), Reason.INVALID_REQUEST),
    ],
)
async def test_a_refused_request_changes_nothing(quorum, alter, arguments, reason):
    await quorum.start(1)
    with pytest.raises(ServiceError) as refused:
        await alter(*arguments)
    assert refused.value.reason == reason
    assert quorum.apps[1].consensus.membership.index == 0


async def test_an_initial_voter_does_not_start_without_the_addresses_of_the_others(tmp_path):
    three = Quorum(tmp_path, 3)
    three.voters = three.voters[:2]
    with pytest.raises(ForeignDirectory, match=r"controller\.quorum\.voters lacks \[3\]"):
        await three.start(1)
    await three.stop(1)


@pytest.mark.parametrize("size", [1, 3])
async def test_an_initial_voter_that_was_formatted_again_after_a_change_stops(tmp_path, size):
    formatted_again = Quorum(tmp_path, size)
    await formatted_again.start(1)
    consensus = formatted_again.apps[1].consensus
    consensus._fail_stop = stop_node
    initial = range(1, size + 1)
    hello = wire.RaftHello(from_node_id=4, initial_voter_ids=initial, address="127.0.0.1:1")
    hello.metadata_versions.supported = OLDEST_VERSION
    consensus.check_caller(hello)
    hello.membership_index = 30
    with pytest.raises(NodeStopped, match="--replace-lost-disk"):
        consensus.check_caller(hello)
    await formatted_again.stop(1)


async def test_a_node_that_follows_a_voter_that_missed_its_removal_learns_the_voters(tmp_path):
    three = Quorum(tmp_path, 3)
    address = three.prepare(4)
    await asyncio.gather(*map(three.start, (1, 2, 3, 4)))
    # This view prefers node 3, as the view of that node's own process does.
    operator, late = three.view(), three.view(beside=3)

    async def alter(change, node_id, address=""):
        request = public.AlterQuorumRequest(change=change, node_id=node_id, address=address)
        response = await operator.alter_quorum(pb.AlterQuorumRequest(change=request), 60_000, None)
        return response.result

    try:
        await operator.start()
        await until(lambda: three.apps[3].controller.image.metadata_version == LATEST_VERSION)
        await three.stop(3)
        await add(alter, 4, address)
        await alter(REMOVE, 3)
        await alter(REMOVE, 1)
        while (leader := three.active()) != 4:
            if leader is not None:
                three.apps[leader].consensus.step_down()
            await asyncio.sleep(0.2)
        await three.start(3)
        await late.start()
        await late.wait_registered(timeout_ms=60_000)
        await until(lambda: late.voters.keys() == {2, 4})
    finally:
        await asyncio.gather(operator.stop(), late.stop())
        await asyncio.gather(*map(three.stop, list(three.apps)))
