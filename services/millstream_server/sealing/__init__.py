"""Writes and reads sealed segments. This package imports pyarrow, so brokers run it in workers.

``storage.sealed`` defines the jobs, and ``run`` runs them.
"""
