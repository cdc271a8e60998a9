"""Connections on the Kafka port: their requests in order, and their limits."""
