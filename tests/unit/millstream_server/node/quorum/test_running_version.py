"""Which running voters keep a starting node out of their cluster."""

import asyncio
from itertools import chain, repeat

import pytest

from millstream_protocol.errors import ServiceError
from millstream_protocol.v1.controller_service_pb2 import DescribeQuorumResponse
from millstream_server.node.config.sources import ConfigError, load_config
from millstream_server.node.quorum import running_version


def voter(version, *, leader_id=1, is_new=False):
    quorum = {"metadata_version": version, "leader_id": leader_id}
    return DescribeQuorumResponse(quorum=quorum, raises_version_at_start=is_new)


@pytest.fixture
def check(monkeypatch):
    """Checks voters that each give a series of responses, and then repeat the last one."""

    async def check_voters(*series):
        responses = [chain(one, repeat(one[-1])) for one in series]

        async def describe(node_id, address, dial):
            response = next(responses[node_id])
            return await asyncio.Event().wait() if response == "hangs" else response

        monkeypatch.setattr(running_version, "describe_quorum_at", describe)
        await running_version.check_running_version(dict.fromkeys(range(len(series)), ""), None)

    monkeypatch.setattr(running_version, "_PAUSE_S", 0)
    return check_voters


@pytest.mark.parametrize(
    "voters", [[voter(16)], [voter(0)], [voter(16), voter(16, leader_id=None, is_new=True)]]
)
async def test_a_running_cluster_below_version_17_stops_the_node_with_the_upgrade_step(
    voters, check, monkeypatch
):
    monkeypatch.setattr(running_version, "_REPLAY_S", 0.01)
    with pytest.raises(ServiceError, match=r"upgrade all nodes to 0\.7\.0.*or stop all nodes"):
        await check(*([one, None] for one in voters))


@pytest.mark.parametrize(
    "voters",
    [[], [voter(17)], [voter(1), voter(17)], [voter(1, leader_id=None)], [voter(9, is_new=True)]],
    ids=["stopped", "last release", "lagging voter", "restarted voter", "upgraded together"],
)
async def test_other_clusters_let_the_node_start(voters, check):
    assert await check(*([one] for one in voters)) is None


async def test_a_voter_of_the_last_release_that_still_replays_its_log_lets_the_node_start(check):
    assert await check([voter(1), voter(9), voter(17)], [None]) is None


async def test_a_voter_that_hangs_does_not_delay_the_start(check):
    assert await check(["hangs"], [voter(17)]) is None


def test_the_version_cannot_be_held_below_17():
    with pytest.raises(ConfigError, match=r"metadata\.version\.max.*at least 17"):
        load_config(None, {}, {"metadata.version.max": "16"})
