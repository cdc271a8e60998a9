"""Fetching from brokers: streams, positions, credit and decoding. This package does no I/O."""
