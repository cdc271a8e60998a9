"""Parses times, properties and text files as people write them."""
