"""Describes the lines that earlier versions of the parser have read differently.

A *step* leads from one parser version to the next, and has a ``correction`` for each difference
between the two. Each step has its own module, and ``steps`` combines them. Archived files and
stored policies both rely on this package.
"""
