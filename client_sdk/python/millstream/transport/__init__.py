"""gRPC over HTTP/2 on asyncio, compatible on the wire with other gRPC implementations.

``Server`` and ``Channel`` replace ``grpc.aio.server()`` and ``grpc.aio.insecure_channel()``. They
work with the same handlers, stubs and errors, at a fraction of the cost per message. Messages pass
through these modules::

    frame_reader → connection → stream → server_call or client_call      messages in
    frames ← outbox ← stream ← server_call or client_call                messages out

Calls that carry many messages can use ``read_each`` and ``write_now`` instead of ``read`` and
``write``. They then handle and send small messages without waking a task.

``windows`` limits the data that is buffered in memory, ``floods`` limits the frames that carry no
data, ``time_budget`` limits the time that clients use on the event loop, and ``pending_logins`` limits
the connections that have not logged in. A server can pass requests that are not gRPC to its owner:
see ``exchange``.
"""

from millstream.transport.channel import Channel
from millstream.transport.connection import Limits

__all__ = ["Channel", "Limits"]
