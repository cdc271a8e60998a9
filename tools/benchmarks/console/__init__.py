"""``make bench NAME=console``: measures the web console in a real browser."""
