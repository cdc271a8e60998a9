"""Finds secrets in records, and replaces them. No I/O."""
