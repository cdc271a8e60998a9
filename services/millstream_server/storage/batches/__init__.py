"""Reads and converts the payloads of stored batches. Pure."""
