"""The small files that record the state of a log directory and of its logs."""
