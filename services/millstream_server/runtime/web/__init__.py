"""gRPC-Web and Connect on a node's port, for browsers and plain HTTP clients::

    http1, or the transport's HTTP/2 → front → call → the table of calls

``cors``, ``protocols``, ``statuses`` and ``json_messages`` decide and encode, without I/O.
"""
