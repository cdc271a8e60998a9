"""Runs Kafka frameworks with the settings in docs/programs/kafka-frameworks.md."""
