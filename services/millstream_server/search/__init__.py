"""Finds and counts log lines where they are stored. docs/design/logs.md follows one search.

In the order in which a search passes through them:

- ``service`` admits the call `Search`. ``list_fields``, ``list_patterns``, ``traces``, ``usage``,
  ``loki`` and ``standing`` (for alerts) are the other ways in.
- ``language`` and ``logql`` parse queries.
- ``gather`` runs a search: it asks the leaders to scan *chunks*, which are ranges of offsets, and
  sorts their hits by time.
- ``broker`` is the leader's side, which locates a chunk and passes it to one of its ``workers``.
  ``task_bundles`` passes the chunks of a search together.
- ``worker`` is that process. It runs ``tasks``, in which ``scan`` reads and filters the records.
- ``results`` has one module or package for each kind of result, such as hits or counts.
  ``statistics`` has the sums, percentiles and distinct values that several kinds share.
"""
