"""Kafka's messages and errors as bytes and as objects. Pure."""
