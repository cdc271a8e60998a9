"""Backs the cluster up to its archive."""
