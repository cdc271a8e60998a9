"""The time of a line."""
