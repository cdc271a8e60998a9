"""Finds the mistakes in a mask that only lines reveal: broken parsers and misspelled fields."""
