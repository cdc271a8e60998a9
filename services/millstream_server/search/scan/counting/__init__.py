"""Counts lines in groups, for searches, alerts and LogQL: one by one, or by their columns."""
