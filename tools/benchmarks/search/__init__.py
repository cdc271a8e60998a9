"""``make bench NAME=search``: measures the speed of searches, and their effect on producers."""
