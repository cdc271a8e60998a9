"""Admits the callers of a node, and serves ``SecurityService``."""
