"""Benchmarks a metadata quorum without brokers."""
