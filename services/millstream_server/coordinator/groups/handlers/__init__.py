"""The handlers of requests and timers, which turn them into records and responses."""
