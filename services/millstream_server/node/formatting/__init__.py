"""``millstream format``: prepares the data folder of a new, joining or repaired node."""
