"""A broker that returns deletes the logs that it has lost meanwhile, but never a last copy."""

import pytest
from msgspec.structs import replace
from structlog.testing import capture_logs

from millstream_metadata.backup_state import BackupState
from millstream_protocol.v1.backup_metadata_pb2 import Erasure
from millstream_server.storage.leftovers import set_aside_folders
from tests.fakes.broker_node import batch_of, produce_request
from tests.waiting import until

MOVED = {"replicas": (2,), "isr": (2,), "leader_id": 2, "leader_epoch": 2}


async def append(node, topic_id):
    call = node.stub.Produce([produce_request(topic_id, batch_of(b"v"))], timeout=10)
    [response] = [response async for response in call]
    assert not response.results[0].error


async def stop(node, metadata):
    await node.stop()
    metadata.views.remove(node.view)


@pytest.fixture
async def replicated(start_broker, metadata):
    """Brokers 1 and 2, and the key of a partition whose one record both have. Broker 1 leads."""
    first, second = await start_broker(1), await start_broker(2)
    topic_id = metadata.create_topic("logs", [1], replicas=[(1, 2)])
    await first.until_leading("logs")
    await append(first, topic_id)
    return first, second, (topic_id, 0)


async def test_a_log_that_moved_away_during_a_restart_is_deleted(
    replicated, start_broker, metadata
):
    first, _, key = replicated
    await stop(first, metadata)
    metadata.change_partition("logs", 0, **MOVED)
    again = await start_broker(1)
    await until(lambda: key not in again.app.directory.logs)


async def test_a_log_that_moved_away_while_its_broker_was_fenced_is_deleted(replicated, metadata):
    first, _, key = replicated
    metadata.change_node(1, fenced=True)
    metadata.change_partition("logs", 0, **MOVED)
    await until(lambda: key not in first.app.replicas.by_key)
    assert key in first.app.directory.logs
    metadata.change_node(1, fenced=False)
    await until(lambda: key not in first.app.directory.logs)


@pytest.mark.parametrize("doubt", [{"leader_id": None}, {"min_isr": 2}, {"leader_id": 9}])
async def test_a_former_replica_waits_for_a_reachable_leader_with_enough_replicas(
    replicated, start_broker, metadata, doubt
):
    first, _, key = replicated
    await stop(first, metadata)
    metadata.change_partition("logs", 0, **MOVED | doubt)
    again = await start_broker(1)
    await again.lead("later")  # The broker has now applied the earlier change.
    assert key in again.app.directory.logs
    metadata.change_partition("logs", 0, **MOVED | {"leader_epoch": 3, "min_isr": 1})
    await until(lambda: key not in again.app.directory.logs)


@pytest.mark.parametrize("new_records", [0, 3])
async def test_a_log_whose_records_the_leader_lacks_survives_an_erasure(
    start_broker, metadata, new_records
):
    """Restored metadata can name such a leader."""
    first, second = await start_broker(1), await start_broker(2)
    topic_id = await first.lead("logs")
    await append(first, topic_id)
    await stop(first, metadata)
    metadata.change_partition("logs", 0, **MOVED)
    await second.until_leading("logs")
    for _ in range(new_records):
        await append(second, topic_id)
    with capture_logs() as lines:
        again = await start_broker(1)
        await until(lambda: any("may be the last copy" in line["event"] for line in lines))
    await again.lead("later")
    assert again.app.directory.logs[topic_id, 0].end_offset == 1
    erasure = Erasure(number=1, topic_ids=[topic_id], pass_number=1)
    metadata.change(replace(metadata.image, backups=BackupState(erasures={1: erasure})))
    await until(lambda: (topic_id, 0) not in again.app.directory.logs)
    assert set_aside_folders(again.app.directory, [topic_id], ".damaged")


async def test_an_erasure_deletes_a_former_replica_that_the_leader_has_without_an_election(
    replicated, metadata
):
    _, second, key = replicated
    metadata.change_partition("logs", 0, replicas=(1,), isr=(1,))
    await until(lambda: key not in second.app.replicas.by_key)
    assert key in second.app.directory.logs
    erasure = Erasure(number=1, topic_ids=[key[0]], pass_number=1)
    metadata.change(replace(metadata.image, backups=BackupState(erasures={1: erasure})))
    await until(lambda: key not in second.app.directory.logs)
    assert not set_aside_folders(second.app.directory, [key[0]], ".damaged")


@pytest.mark.parametrize("is_recorded", [True, False])
async def test_the_log_of_a_missing_topic_is_deleted_only_if_the_metadata_records_the_deletion(
    start_broker, metadata, is_recorded
):
    first = await start_broker(1)
    topic_id = await first.lead("logs")
    await stop(first, metadata)
    metadata.delete_topic("logs")
    if is_recorded:
        backups = metadata.image.backups.with_former_topic(topic_id, "logs", 1)
        metadata.change(replace(metadata.image, backups=backups))
    again = await start_broker(1)
    await again.lead("later")
    await until(lambda: ((topic_id, 0) not in again.app.directory.logs) == is_recorded)
