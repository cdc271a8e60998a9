"""Finds secrets in records, and replaces them. No I/O.

This package knows nothing of policies. It lies below searches and erasures, which use it for terms
such as ``secret=<email>``, and ``policies`` applies it to appends.
"""
