"""Chooses a line's own values among the occurrences of a field."""
