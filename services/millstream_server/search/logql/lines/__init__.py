"""Runs LogQL queries that return lines."""
