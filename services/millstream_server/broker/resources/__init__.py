"""The settings, threads, disk, caches and counters that all replicas of a broker share."""
