"""Lists the occurrences of a field in layers, pairs and headers, and chooses none."""
