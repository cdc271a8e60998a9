"""Runs frameworks that are built on Kafka with the settings in docs/kafka-frameworks.md."""
