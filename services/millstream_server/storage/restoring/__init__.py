"""Builds a log from a backup: first its newest records, and then the older ones."""
