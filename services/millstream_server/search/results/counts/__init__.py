"""Counts and statistics in groups, for a search with ``count``."""
