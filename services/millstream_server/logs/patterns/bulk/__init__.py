"""Computes the signatures of many lines at once, by the rules in ``logs.patterns``."""
