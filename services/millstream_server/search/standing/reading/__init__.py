"""Tracks the offsets that standing queries have yet to read, and has the leaders scan them."""
