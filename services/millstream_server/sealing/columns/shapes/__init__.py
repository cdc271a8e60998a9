"""Finds the lines for which the parser must give the same result."""
