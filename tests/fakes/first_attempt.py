"""Keeps a client's first connection attempt out of its timeout."""

from contextlib import suppress

from millstream import MillstreamError
from millstream._client.async_client import AsyncClient
from tests.waiting import until


def await_first_attempt(monkeypatch):
    """Start the timeout of each new client only when its first attempt has succeeded or failed.

    A client that cannot connect reports the reason after default.api.timeout.ms, so tests make that
    timeout short. On a busy machine, it could then expire before there is a reason to report.
    """
    connect = AsyncClient.connect

    async def connect_patiently(client, timeout_ms):
        with suppress(MillstreamError):
            await connect(client, 0)
        client.check_open()
        await until(lambda: client.cluster.known or client.watch.error)
        await connect(client, timeout_ms)

    monkeypatch.setattr(AsyncClient, "connect", connect_patiently)
