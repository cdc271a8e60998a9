"""``make bench NAME=search``: measures how logs are stored and searched."""
