"""Campaigns with Kafka's clients."""
