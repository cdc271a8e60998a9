"""Finds the values of a line's core fields that a ``LogRecord`` does not hold."""
