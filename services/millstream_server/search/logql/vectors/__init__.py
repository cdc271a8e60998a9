"""Evaluates metric queries by combining the series of their range aggregations."""
