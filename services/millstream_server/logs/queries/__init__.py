"""`Search`: finds and counts records where they are stored.

The broker that receives the call runs a ``Search`` (``running``). It asks the leaders to scan spans
of offsets (``leaders``, ``partition_search``), and merges their hits by time (``merge``). A leader
passes each span to a worker process (``scanning``), which evaluates the query (``query``).
"""
