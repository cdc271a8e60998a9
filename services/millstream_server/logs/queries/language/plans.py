"""Marks the query of a scan as a *plan*: a LogQL selector with its pipeline."""

#: Millstream's own syntax rejects this start. A client therefore cannot send a plan as a search,
#: and a leader that lacks LogQL fails the scan instead of returning other lines.
PLAN_PREFIX = ") LogQL "
