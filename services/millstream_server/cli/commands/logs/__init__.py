"""The commands that collect and search log lines."""
