"""How a topic's configuration becomes the settings of its logs."""

import pytest

from millstream_metadata.image import PartitionState, TopicState
from millstream_metadata.topics.topic_config import settings
from millstream_server.broker.lifecycle.log_settings import log_config
from millstream_server.storage.model.config import LogConfig

MIB = 1024 * 1024
PARTITION = PartitionState(0, 1, 1, 1, (1,), (1,))
TOPIC = TopicState("logs", bytes(16), False, {}, (PARTITION,))


def config_of(**configs: str) -> LogConfig:
    named = {key.replace("_", "."): value for key, value in configs.items()}
    return log_config(LogConfig(), settings(named, {}), TOPIC, PARTITION)


@pytest.mark.parametrize(
    ("kept", "segment"),
    [("-1", 256), ("4194304", 1), ("0", 1), ("419430400", 100), ("9999999999", 256)],
)
def test_segments_are_small_against_what_may_be_kept(kept: str, segment: int) -> None:
    assert config_of(retention_bytes=kept).segment_bytes == segment * MIB


@pytest.mark.parametrize(
    ("kept", "closed_after"), [("-1", 604_800_000), ("60000", 60_000), ("0", 1000)]
)
def test_segments_are_closed_before_their_records_are_due_twice(
    kept: str, closed_after: int
) -> None:
    assert config_of(retention_ms=kept).segment_ms == closed_after


def test_smaller_segments_are_made_where_the_topic_says_so() -> None:
    made = config_of(retention_bytes="419430400", segment_bytes="65536", segment_ms="2000")
    assert (made.segment_bytes, made.segment_ms) == (65536, 2000)


def test_what_is_compacted_is_not_limited() -> None:
    made = config_of(cleanup_policy="compact", retention_bytes="4194304", retention_ms="60000")
    assert (made.retention_bytes, made.retention_ms) == (None, None)
    assert made.segment_bytes == 256 * MIB
