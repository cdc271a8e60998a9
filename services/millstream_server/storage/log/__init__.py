"""The log of one replica: its segments, appends, reads, truncation and recovery."""
