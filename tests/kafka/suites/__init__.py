"""The integration tests that Kafka's Python clients have written for themselves."""
