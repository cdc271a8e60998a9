"""Kafka's requests about transactions, translated into calls to the transaction coordinators."""
