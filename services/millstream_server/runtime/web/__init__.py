"""gRPC-Web, Connect and OTLP/HTTP on a node's port, for browsers and plain HTTP clients::

    http1, or the transport's HTTP/2 → front → call → the table of calls

A call uses ``rpc_translation`` for gRPC-Web and Connect, and ``otlp_endpoint`` for OTLP.
``front`` passes GET and HEAD requests to ``console``, which serves the web console's files.
``cors``, ``console_origins``, ``protocols``, ``statuses`` and ``json_messages`` decide and encode,
without I/O.
"""
