"""Generates docs/reference from the code, with one module for each page."""
