"""The retention check removes expired producers on leaders and on followers."""

from msgspec.structs import replace

from millstream_server.storage.model.producers import IDLE_PRODUCERS_KEPT
from tests.fakes.broker_node import produce_request, with_config
from tests.fakes.compacting import keyed_batch
from tests.fakes.scripted_joins import produce
from tests.waiting import until


async def test_every_replica_forgets_expired_producers_and_keeps_their_records(
    start_broker, metadata
):
    config = with_config(retention_interval_ms=10, upkeep_interval_ms=10)
    leader, follower = [await start_broker(node_id, config=config) for node_id in (1, 2)]
    topic_id = metadata.create_topic("logs", [1], replicas=[(1, 2)])
    await leader.until_leading("logs")
    count = IDLE_PRODUCERS_KEPT + 1
    batches = [keyed_batch([(None, b"done")], producer_id=1 + job) for job in range(count)]
    await produce(leader, *(produce_request(topic_id, batch.data) for batch in batches))
    logs = [broker.replica("logs").log for broker in (leader, follower)]
    await until(lambda: all(len(log.producers) == count for log in logs))

    for log in logs:
        log.configure(replace(log.config, producer_expiry_ms=1))
    await until(lambda: all(len(log.producers) == IDLE_PRODUCERS_KEPT for log in logs))
    assert [(log.start_offset, log.end_offset) for log in logs] == [(0, count)] * 2
