"""The coordinator role: consumer groups, committed offsets and transactions."""
