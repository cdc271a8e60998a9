"""Divides the text of one line into its layers, members and pairs."""
