"""Standing queries: counts over sliding windows, which read each record once for all queries.

``service`` is the interface. ``reading`` decides which offsets each query has yet to read, and
sends them to the leaders, whose workers count them (``results.standing``). ``windows`` keeps the
results in time buckets, and merges these into the window that a caller asks for. ``arrivals``
decides what happens to the lines whose timestamps are far from the time of their arrival.
"""
