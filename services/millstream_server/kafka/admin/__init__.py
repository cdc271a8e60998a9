"""Kafka's requests about the cluster, its topics and their settings. See ``routes``."""
