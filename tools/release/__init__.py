"""``make dist``: builds and checks everything that a release publishes, and uploads nothing."""
