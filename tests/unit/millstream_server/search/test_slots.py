"""Loki's queries wait for a search slot, and its tails leave some slots free."""

import asyncio
from contextlib import ExitStack
from types import SimpleNamespace

import pytest

from millstream_protocol.errors import ServiceError
from millstream_server.search import service


def searches_with(slots):
    context = SimpleNamespace(routing=None, local=None, memory_bytes=1 << 20, searches_max=slots)
    return service.Searches(context)


@pytest.mark.parametrize(("slots", "tails"), [(1, 1), (2, 1), (32, 24)])
def test_tails_get_three_quarters_of_the_slots_and_return_them(slots, tails):
    searches = searches_with(slots)
    for _ in range(2):
        with ExitStack() as running:
            for _ in range(tails):
                running.enter_context(searches.admitted(is_tail=True))
            with pytest.raises(ServiceError, match="close a tail"):
                running.enter_context(searches.admitted(is_tail=True))
            for _ in range(slots - tails):
                running.enter_context(searches.admitted())


async def test_a_query_does_not_wait_if_too_many_are_waiting(monkeypatch):
    monkeypatch.setattr(service, "_WAITING_MAX", 2)
    searches = searches_with(1)
    for _ in range(2):
        with searches.admitted():
            waits = [asyncio.create_task(searches.wait_for_slot()) for _ in range(3)]
            await asyncio.sleep(0)
            assert [wait.done() for wait in waits] == [False, False, True]
        await asyncio.gather(*waits)


async def test_a_query_is_rejected_if_no_slot_becomes_free_in_time(monkeypatch):
    monkeypatch.setattr(service, "_WAIT_S", 0)
    searches = searches_with(1)
    with searches.admitted():
        await searches.wait_for_slot()
        with pytest.raises(ServiceError, match="already runs"), searches.admitted():
            pass
