"""Marks the query of a scan as the query of an erasure."""

#: Millstream's own syntax rejects this start, which ``erasure_plan`` writes.
ERASURE_PREFIX = ") erasure "
