"""Kafka's wire protocol on a second port, over the same partitions and groups as gRPC."""
