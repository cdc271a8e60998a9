"""Kafka's messages and errors as bytes and as objects. This package does no I/O."""
