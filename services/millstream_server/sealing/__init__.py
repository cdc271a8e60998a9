"""Sealed segments, which store records in compressed columns with a search index."""
