"""Converts between stored batches and Arrow arrays. No I/O."""
