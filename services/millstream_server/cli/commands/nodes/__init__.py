"""The commands that run a node on this machine, or read its files."""
