"""Counts the Python calls that brokers execute for a request."""
