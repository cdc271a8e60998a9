"""Byte budgets of connections and the broker."""

import pytest

from millstream_protocol.errors import ServiceError
from millstream_server.broker.produce.limits import ByteBudget


def test_a_connection_is_throttled_at_its_limit_with_a_delay() -> None:
    budget = ByteBudget(100, "connection")
    budget.take(60, 50)
    with pytest.raises(ServiceError, match="THROTTLED") as caught:
        budget.take(41, 50)
    assert caught.value.retry_after_ms == 50
    assert budget.used == 60
    budget.give_back(60)
    budget.take(41, 50)


def test_the_brokers_limit_counts_over_all_connections() -> None:
    broker = ByteBudget(100, "broker")
    first = ByteBudget(100, "connection", broker)
    second = ByteBudget(100, "connection", broker)
    first.take(80, 50)
    assert not second.has_capacity(30)
    with pytest.raises(ServiceError, match="broker"):
        second.take(30, 50)
    assert second.used == 0
    first.give_back(80)
    assert second.has_capacity(30)


def test_an_empty_budget_gives_way_to_one_request_of_any_size() -> None:
    ByteBudget(100, "connection").take(500, 50)


def test_more_is_never_given_back_than_taken() -> None:
    with pytest.raises(ValueError, match="cannot release"):
        ByteBudget(100, "connection").give_back(1)


@pytest.mark.parametrize(("count", "size"), [(1_024, 100), (1, 64 << 20)])
def test_on_a_crowded_broker_a_connection_has_one_request_in_flight(count, size) -> None:
    broker = ByteBudget(1 << 30, "broker")
    busy, light = (ByteBudget(1 << 28, "connection", broker) for _ in range(2))
    for _ in range(count):
        assert busy.may_pipeline
        busy.take(size, 0)
    assert not busy.may_pipeline
    assert light.may_pipeline
    light.take(1, 0)
    assert not light.may_pipeline
    busy.give_back(size)
    light.give_back(1)
    assert busy.may_pipeline
