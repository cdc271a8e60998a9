"""Reads and converts the payloads of stored batches. These modules do no I/O."""
