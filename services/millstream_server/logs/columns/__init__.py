"""Many lines as columns. They give the same results as `logs.line` gives for each line."""
