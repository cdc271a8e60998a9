"""Turns hits, counts and progress into text. No I/O."""
