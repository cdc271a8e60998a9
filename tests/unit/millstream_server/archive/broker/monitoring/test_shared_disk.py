"""A broker warns if a folder archive can fill its disk in spite of the disk limit."""

import pytest
from structlog.testing import capture_logs

from millstream_server.archive.store.errors import StoreError
from millstream_server.archive.store.opening import open_store
from millstream_server.broker.resources.config import ArchiveConfig
from millstream_server.cluster.health_rules import Severity
from tests.fakes.archiving_brokers import ArchivingBrokers
from tests.fakes.broker_node import BrokerNode, with_config
from tests.waiting import until


@pytest.mark.parametrize("limit", [{"disk_bytes_max": 10**9}, {"disk_percent_max": 80}])
async def test_the_log_and_health_name_an_archive_beside_limited_data(tmp_path, limit):
    (tmp_path / "archive").mkdir()
    archive = ArchiveConfig(url=(tmp_path / "archive").as_uri(), check_interval_ms=10)
    metadata = ArchivingBrokers(tmp_path).metadata
    unlimited, limited = nodes = [
        BrokerNode(
            metadata,
            tmp_path / f"node-{node_id}",
            node_id=node_id,
            config=with_config(archive=archive, upkeep_interval_ms=10, **settings),
        )
        for node_id, settings in ((1, {}), (2, limit))
    ]
    with capture_logs() as events:
        await unlimited.start()
        await until(lambda: unlimited.app.archive.usable)
        await limited.start()
        await until(lambda: limited.app.archive.report().escapes_disk_limit)
    reports = {1: unlimited.app.archive.report(), 2: limited.app.archive.report()}
    [finding] = limited.app.archive.findings(metadata.image, reports, lambda _: True)
    for node in nodes:
        await node.stop()

    assert (finding.code, finding.node_ids) == ("ARCHIVE_ON_DATA_DISK", (2,))
    assert (finding.severity, finding.advisory) == (Severity.WARNING, True)
    assert sum("same disk" in event["event"] for event in events) == 1


async def test_neither_another_file_system_nor_an_unmounted_share_counts_as_shared(tmp_path):
    store = open_store(tmp_path.as_uri())
    assert not await store.shares_disk_with("/dev")
    store.marker_key = "markers/absent.json"
    with pytest.raises(StoreError, match="lacks the marker"):
        await store.shares_disk_with(str(tmp_path))
    await store.close()
