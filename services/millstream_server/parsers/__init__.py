"""Stores, lists and tests the parsers that users define."""
