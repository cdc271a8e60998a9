"""A broker's part in sealing: it schedules the sealing, merging and trimming of the logs."""
