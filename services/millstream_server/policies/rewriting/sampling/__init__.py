"""Chooses the lines that a sample keeps."""
