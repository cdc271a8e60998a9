"""gRPC over HTTP/2 on asyncio, compatible on the wire with other gRPC implementations.

``Channel`` replaces ``grpc.aio.insecure_channel()``. It works with the same stubs and errors, at a
fraction of the cost per message. Messages pass through these modules::

    frame_reader → connection → stream → client_call      messages in
    frames ← outbox ← stream ← client_call                messages out

Calls that carry many messages can use ``read_each`` and ``write_now`` instead of ``read`` and
``write``. They then handle and send small messages without waking a task.

``windows`` limits the data that is buffered in memory, and ``floods`` limits the frames that carry
no data. The server builds on the same connections and streams, in its package ``runtime``.
"""

from millstream.transport.channel import Channel
from millstream.transport.connection import Limits

__all__ = ["Channel", "Limits"]
