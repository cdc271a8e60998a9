"""``make bench-console``: measures the web console in a real browser."""
