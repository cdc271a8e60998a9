"""Serves the calls that store, list and preview policies."""
