"""The integration tests that Kafka's clients have written for themselves."""
