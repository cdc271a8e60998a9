"""Finds the records of an erasure, stores their offsets, and drives their removal."""
