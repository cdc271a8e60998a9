"""Marks the query of a scan as a *plan*: a LogQL pipeline, or the query of an erasure."""

#: Millstream's own syntax rejects this start. A client therefore cannot send a plan as a search,
#: and a leader that lacks LogQL fails the scan instead of returning other lines.
PLAN_PREFIX = ") LogQL "
#: The same holds for this start, which ``erasure_plan`` writes.
ERASURE_PREFIX = ") erasure "
