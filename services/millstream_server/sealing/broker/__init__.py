"""Schedules the sealing, merging and trimming of a broker's logs."""
