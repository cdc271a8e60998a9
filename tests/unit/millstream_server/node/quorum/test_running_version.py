"""Which running voters keep a starting node out of their cluster."""

import pytest

from millstream_protocol.errors import ServiceError
from millstream_protocol.v1.controller_service_pb2 import DescribeQuorumResponse
from millstream_server.node.config.sources import ConfigError, load_config
from millstream_server.node.quorum.running_version import check_descriptions


def voter(version, *, leader_id=1, is_new=False):
    quorum = {"metadata_version": version, "leader_id": leader_id}
    return DescribeQuorumResponse(quorum=quorum, raises_version_at_start=is_new)


@pytest.mark.parametrize(
    "voters", [[voter(16)], [voter(0)], [voter(16), voter(16, leader_id=None, is_new=True)]]
)
def test_a_running_cluster_below_version_17_stops_the_node_with_the_upgrade_step(voters):
    with pytest.raises(ServiceError, match=r"upgrade all nodes to 0\.7\.0.*or stop all nodes"):
        check_descriptions(voters)


@pytest.mark.parametrize(
    "voters",
    [[], [voter(17)], [voter(1), voter(17)], [voter(1, leader_id=None)], [voter(9, is_new=True)]],
    ids=["stopped", "last release", "lagging voter", "restarted voter", "upgraded together"],
)
def test_other_clusters_let_the_node_start(voters):
    assert check_descriptions(voters) is None


def test_the_version_cannot_be_held_below_17():
    with pytest.raises(ConfigError, match=r"metadata\.version\.max.*at least 17"):
        load_config(None, {}, {"metadata.version.max": "16"})
