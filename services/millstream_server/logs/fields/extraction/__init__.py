"""Lists the occurrences of a field in one line, and chooses none."""
