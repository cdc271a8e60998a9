"""Runs LogQL queries as searches, on the broker that received them."""
