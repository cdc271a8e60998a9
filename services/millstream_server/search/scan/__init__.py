"""Reads the records of a chunk and filters them, in a worker process.

``scan`` is the entry point. It reads from a ``RecordSource`` (``source``), which hides whether the
records are in batches or in a sealed segment. It passes the lines that match to a collector
(``collectors``), which is the worker's half of a kind of result in ``search.results``.
"""
