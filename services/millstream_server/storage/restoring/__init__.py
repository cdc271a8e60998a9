"""Builds a log from copied files: those of a backup, or the sealed segments of another replica."""
