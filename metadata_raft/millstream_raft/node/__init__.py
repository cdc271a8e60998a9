"""Runs one member of the quorum: its proposals, its steps and its thread."""
