"""Removes the records of an erasure from the files and the memory of a broker."""
