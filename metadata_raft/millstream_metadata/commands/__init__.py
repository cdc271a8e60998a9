"""Applies the commands of committed log entries to the image."""
