"""Finds the fields of many records at once, and limits their number. No I/O."""
