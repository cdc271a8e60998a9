"""Generates the readers of Kafka's requests and the writers of its responses."""
