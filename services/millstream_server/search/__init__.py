"""`Search`: finds and counts records where they are stored.

The broker that receives the call admits it (``service``) and runs it (``search``). It asks the
leaders to scan *chunks*, which are ranges of offsets (``leaders``), and merges their hits by time
(``merge``). A leader passes each chunk to a ``worker``, which scans it (``scanning``) for the
query (``language``). ``totals`` merges counts and ``statistics``, and ``diagnosis`` explains a
query that cannot work. ``context`` declares what this package needs from the broker.
"""
