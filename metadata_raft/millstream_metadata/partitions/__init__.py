"""Computes the replicas, the leader and the ISR of partitions."""
