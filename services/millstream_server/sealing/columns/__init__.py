"""The fields of many lines as columns, which give the same results as parsing each line."""
