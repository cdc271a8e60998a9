"""Kafka's requests about groups and their offsets, answered by the coordinator of this node."""
