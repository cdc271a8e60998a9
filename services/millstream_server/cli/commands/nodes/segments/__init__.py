"""Reads segment files without a running node."""
