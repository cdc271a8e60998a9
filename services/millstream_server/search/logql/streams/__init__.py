"""Lists the streams that a selector matches, and their labels, values and sizes."""
