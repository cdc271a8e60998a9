"""HTTP on a node's ports, for browsers and plain HTTP clients::

    http1, or the transport's HTTP/2 → front → routes → call → the table of calls

The front's own routes serve gRPC-Web and Connect, and the web console's files with ``console``.
Other packages add routes for their protocols. ``cors``, ``console_origins``, ``protocols``,
``statuses`` and ``json_messages`` decide and encode, without I/O.
"""
