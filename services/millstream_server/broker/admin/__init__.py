"""Calls that list offsets, delete records and describe log directories."""
