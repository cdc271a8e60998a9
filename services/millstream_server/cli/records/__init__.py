"""Parses and formats the records that commands produce and consume."""
