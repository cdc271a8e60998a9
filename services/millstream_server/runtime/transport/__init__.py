"""The server side of gRPC over HTTP/2, on the connections and streams of ``millstream.transport``.

``server.Server`` replaces ``grpc.aio.server()``, and works with the same handlers. ``time_budget``
limits the time that clients use on the event loop, and ``pending_logins`` limits the connections
that have not logged in. A server passes requests that are not gRPC to its owner: see ``exchange``.
"""
