"""A folder that does not remember its default retention keeps its records at its first start."""

import pytest

from millstream import Admin
from tests.cluster.embedded_node import EmbeddedNode
from tests.compatibility.release import stored_by, unpack
from tests.compatibility.stored import check_topic
from tests.releases import RELEASES
from tests.suites import cases
from tests.waiting import wait_until


def awaits_confirmation(admin):
    return "RETENTION_UNCONFIRMED" in {finding.code for finding in admin.describe_health().findings}


@pytest.mark.parametrize("release", cases(["0.1.0", "0.2.0", "0.3.0"], default=["0.3.0"]))
def test_a_lower_default_at_the_upgrade_waits_for_a_confirmation(release, tmp_path):
    name = RELEASES[release][:7]
    unpack(name, tmp_path / "node")
    node = EmbeddedNode(tmp_path / "node", log_retention_ms=1, log_retention_check_interval_ms=100)
    node.start()
    try:
        with Admin(bootstrap_servers=node.address) as admin:
            wait_until(lambda: awaits_confirmation(admin))
            for topic, rows in stored_by(name)["topics"].items():
                check_topic(node.address, topic, rows)
            admin.confirm_retention({"log.retention.ms": 1})
            wait_until(lambda: not awaits_confirmation(admin))
    finally:
        node.stop()
