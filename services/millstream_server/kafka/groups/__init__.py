"""Kafka's requests about groups and their offsets, served by the coordinator of this node."""
