"""uvloop closes the transport of a cancelled connection attempt without notifying its protocol."""

import asyncio
import socket

import uvloop

from millstream.transport.channel import Channel
from millstream.transport.client_connection import ClientConnection


def test_a_connection_that_is_cancelled_as_it_opens_ends_without_errors(monkeypatch):
    connections = []
    errors = []
    connection_made = ClientConnection.connection_made

    async def connect(port):
        asyncio.get_running_loop().set_exception_handler(lambda _, error: errors.append(error))
        async with Channel(f"127.0.0.1:{port}") as channel:
            channel.get_state(try_to_connect=True)
            (attempt,) = asyncio.all_tasks() - {asyncio.current_task()}

            def cancel_attempt(connection, transport):
                attempt.cancel()
                connections.append(connection)
                connection_made(connection, transport)

            monkeypatch.setattr(ClientConnection, "connection_made", cancel_attempt)
            await asyncio.wait([attempt])

    with socket.create_server(("127.0.0.1", 0)) as listener:
        uvloop.run(connect(listener.getsockname()[1]))
    assert errors == []
    assert connections[0].ended
