"""Counts a chunk for many standing queries at once. It needs numpy, so only workers import it."""
