"""Compaction, which keeps the newest record of each key."""
