"""Fuzzes the gRPC transport, Kafka's requests and the batch codecs."""
