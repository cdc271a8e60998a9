"""Draws conclusions from the bytes of many lines, without parsing them."""
