"""Verifies credentials, and finds the user that they belong to."""
