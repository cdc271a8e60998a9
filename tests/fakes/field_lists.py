"""Lists the fields of a log in memory."""

from contextlib import nullcontext
from functools import partial
from types import SimpleNamespace

from millstream.v1.search_fields_pb2 import ListFieldsRequest
from millstream_server.search.list_fields import list_fields


async def responses_of(search, now_ms=lambda: 0, **options):
    admitted = partial(nullcontext, SimpleNamespace(clock=SimpleNamespace(monotonic_ms=now_ms)))
    searches = SimpleNamespace(admitted=admitted, run=search)
    call = list_fields(searches, ListFieldsRequest(**options), None)
    return [response async for response in call]


async def listing(log, query="", **options):
    async def search(request, caller, aggregation):
        yield await log.search(
            aggregation=aggregation, **{field.name: value for field, value in request.ListFields()}
        )

    last = (await responses_of(search, query=query, **options))[-1]
    assert not last.progress.failures
    return last.list


def calls_of(module, name, monkeypatch):
    calls = []
    function = getattr(module, name)

    def counting(*given, **options):
        calls.append(given)
        return function(*given, **options)

    monkeypatch.setattr(module, name, counting)
    return calls
