"""Invalid configurations are rejected with the name of the field."""

import pytest
from msgspec.structs import replace

from millstream_server.coordinator.groups.state.config import CoordinatorConfig
from millstream_server.coordinator.shards.config import ShardConfig


def test_the_defaults_are_valid() -> None:
    CoordinatorConfig().validate()


@pytest.mark.parametrize(
    ("field", "value"),
    [
        ("session_timeout_ms", 100),
        ("members_per_group_max", 0),
        ("rebalance_delay_ms", -1),
    ],
)
def test_invalid_fields_are_named(field: str, value: int) -> None:
    with pytest.raises(ValueError, match=field):
        replace(CoordinatorConfig(), **{field: value}).validate()  # type: ignore[arg-type]


@pytest.mark.parametrize(
    ("field", "value"),
    [("writes_in_flight_max", 6), ("log_retry_ms", 5_000), ("batch_bytes_max", 0)],
)
def test_invalid_fields_of_the_shard_runtime_are_named(field: str, value: int) -> None:
    with pytest.raises(ValueError, match=field):
        CoordinatorConfig(shards=ShardConfig(**{field: value})).validate()
