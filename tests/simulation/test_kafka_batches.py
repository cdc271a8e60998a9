"""Logs with Kafka's batches among the others keep every promise under faults.

The simulated network carries gRPC only, so batches change their format as they enter a broker.
"""

from itertools import repeat

import pytest

from millstream.record import parse_header
from millstream_server.broker.appender import Appender
from millstream_server.broker.kafka_intake import wrap
from millstream_server.storage.payloads import columns_of, uncompressed
from tests.fakes.kafka_batches import Sent, changed, kafka_batch
from tests.simulation.world.plan import draw_plan
from tests.simulation.world.scenes import draw_scene
from tests.simulation.world.schedule import play
from tests.simulation.world.shrink import tell

PLANS = {
    "random faults": draw_plan(11, replication_factor=3),
    "cut logs": draw_scene("leads-again", 1),
    "power loss": draw_scene("power-after-recovery", 1),
}


def as_kafka(batch):
    header = parse_header(batch)
    columns = columns_of(uncompressed(batch, header), header)
    records = map(
        Sent, columns.values, columns.keys or repeat(None), repeat(header.base_timestamp_ms)
    )
    data = kafka_batch(
        records, header.crc % 5, producer_id=header.producer_id or -1, sequence=header.base_sequence
    )
    return changed(data, producer_epoch=header.producer_epoch)


@pytest.fixture
def changed_appends(monkeypatch):
    submit, appends = Appender.submit, []

    def submit_changed(appender, append):
        replica = appender._replicas.by_key.get((append.topic_id, append.partition))
        header = parse_header(append.encoded[0])
        # The SDK relies on a refusal when a later batch overtakes its first one.
        known = replica and (
            not header.producer_id or replica.log.producers.get(header.producer_id)
        )
        if known and not replica.internal and header.crc % 3:
            append.encoded = wrap(b"".join(map(as_kafka, append.encoded)))
            append.from_kafka = True
            appends.append(append)
        submit(appender, append)

    monkeypatch.setattr(Appender, "submit", submit_changed)
    return appends


@pytest.mark.parametrize("name", PLANS)
def test_nothing_breaks(name, changed_appends):
    report = play(PLANS[name])
    assert report.violations == [], tell(PLANS[name], report)
    assert sum(1 for append in changed_appends if append.durability) > 10
