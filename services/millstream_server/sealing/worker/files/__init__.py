"""Reads the sources of a job, and writes its targets."""
