"""Finds missing or corrupt objects, and replaces them with the records of a replica."""
