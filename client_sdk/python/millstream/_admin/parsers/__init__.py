"""Admin operations on parsers."""
