"""gRPC over HTTP/2 on asyncio, compatible with every other gRPC on the wire.

``Server`` and ``Channel`` take the places of ``grpc.aio.server()`` and
``grpc.aio.insecure_channel()``: the same handlers, stubs and errors, at a fraction of the cost for
each message. A connection is::

    frame_reader → connection → stream → server_call or client_call      messages in
    frames ← outbox ← stream ← server_call or client_call                messages out

``windows`` bounds what waits in memory, ``floods`` what a peer may send for nothing, and
``time_budget`` the time that clients take of the event loop. A server can hand requests that are
not gRPC to its owner: see ``exchange``.
"""

from millstream.transport.channel import Channel
from millstream.transport.connection import Limits
from millstream.transport.listener import TlsContext
from millstream.transport.server import Server

__all__ = ["Channel", "Limits", "Server", "TlsContext"]
