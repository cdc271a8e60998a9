"""``make bench NAME=small``: compares the cost of small requests with that in an earlier version.

``calls``, ``cpu``, ``connections``, ``logs`` and ``pipe`` each measure one part. ``__main__`` runs
them and prints the table.
"""
