"""Turns a backup point into the metadata of a restored cluster or topic."""
