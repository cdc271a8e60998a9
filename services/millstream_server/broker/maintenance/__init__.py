"""Background work on the logs: retention, compaction, scrubbing and the disk watchdog."""
