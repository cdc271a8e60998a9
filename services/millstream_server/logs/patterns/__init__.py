"""Groups log lines into patterns. No I/O.

Each line has a *signature*, which depends only on that line. Similar signatures form a cluster,
whose *template* has a wildcard where they differ.
"""
