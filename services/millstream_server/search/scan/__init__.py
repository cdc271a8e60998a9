"""Scans stored batches for hits, in worker processes."""
