"""Finds the missing and corrupt objects of a backup, and checks whether they were replaced."""
