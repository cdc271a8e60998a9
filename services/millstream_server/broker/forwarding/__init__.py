"""Finds the leader of a partition, and connects to other brokers."""
