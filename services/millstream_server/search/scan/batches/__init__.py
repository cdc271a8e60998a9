"""Scans records that are stored as batches, as in the segments that are not sealed yet."""
