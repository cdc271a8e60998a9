"""Explains a result that differs from Loki's, although the query is valid. Does no I/O.

The query alone cannot show such a difference. Each module therefore returns *probes*: log queries
for a few of the newest lines, each with a function that finds the warning in those lines. If
they show nothing, a narrower query may search the older lines. Most queries need no probe.
``calls.probing`` runs them.
"""
