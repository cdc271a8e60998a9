"""Recognizes the formats of many lines, and of the texts within them."""
