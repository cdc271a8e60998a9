"""The types of parsers, and their messages."""
