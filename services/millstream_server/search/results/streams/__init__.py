"""The streams that a LogQL selector matches, and their labels, values and sizes."""
