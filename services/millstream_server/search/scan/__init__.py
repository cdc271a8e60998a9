"""Reads the records of a chunk and filters them, in a worker process.

``scan`` is the entry point. A ``RecordSource`` (``source``) hides whether the records are in
batches or in a sealed segment, and yields them as blocks of columns (``record_block``). The filter
(``row_filter``) selects rows of each block, and a collector (``collectors``) receives them
(``selected_rows``). A collector is the worker's half of a kind of result in ``search.results``.
"""
