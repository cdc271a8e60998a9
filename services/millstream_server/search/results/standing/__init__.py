"""The counts of many standing queries, for alerts.

This is the worker's half. The results are merged over time instead of within one search, so the
other half is the package ``search.standing``.
"""
