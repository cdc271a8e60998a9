"""Times of records that will surprise somebody are told once, in the words of the mistake."""

import pytest
from structlog.testing import capture_logs

from millstream.v1 import broker_service_pb2 as pb
from millstream_server.broker.state.record_times import timestamp_warning
from tests.fakes.broker_node import BrokerNode
from tests.fakes.storage import make_batch

DAY = 86_400_000
NOW = 1_790_000_000_000


@pytest.mark.parametrize(
    ("time_ms", "expected"),
    [
        (NOW, ""),
        (NOW - 7 * DAY, ""),
        (NOW + 3_600_000, ""),
        (NOW - 8 * DAY, "older than retention.ms"),
        (NOW + DAY, "future"),
        (NOW // 1000, "seconds"),
        (0, "seconds"),
    ],
)
def test_what_is_odd_is_named(time_ms: int, expected: str) -> None:
    said = timestamp_warning([make_batch(timestamp_ms=time_ms)], NOW, 7 * DAY)
    assert expected in said
    assert bool(said) == bool(expected)


def test_no_record_is_too_old_for_a_topic_that_keeps_all() -> None:
    assert not timestamp_warning([make_batch(timestamp_ms=NOW - 9000 * DAY)], NOW, -1)


async def test_the_broker_warns_once_a_partition(broker: BrokerNode) -> None:
    await broker.lead("logs")
    with capture_logs() as lines:
        for _ in range(2):
            await broker.stub.Publish(
                pb.PublishRequest(
                    topic="logs", records=[pb.PublishRecord(value=b"v", timestamp_ms=NOW // 1000)]
                )
            )
    [warning] = [line for line in lines if "timestamp" in line["event"]]
    assert warning["event"].endswith("retention uses the append time of the records")
    assert (warning["topic"], warning["partition"], warning["offset"]) == ("logs", 0, 0)
