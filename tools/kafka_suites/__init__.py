"""Runs the Kafka clients' own integration tests against Millstream."""
