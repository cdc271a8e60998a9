"""Keeps the results of a standing query in time buckets, and merges them into windows. No I/O."""
