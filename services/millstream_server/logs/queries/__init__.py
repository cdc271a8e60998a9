"""`Search`: finds and counts records where they are stored.

The broker that receives the call runs a ``Search`` (``running``). It asks the leaders to scan chunks
of offsets (``leaders``, ``partition_search``), and merges their hits by time (``merge``). A leader
passes each chunk to a worker process (``scanning``), which evaluates the query (``query``).
"""
