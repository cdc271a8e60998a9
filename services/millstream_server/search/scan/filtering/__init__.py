"""Evaluates a filter on many lines at once. Only workers import this package. No I/O."""
