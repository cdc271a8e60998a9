"""Runs a node or a cluster on this machine, in the foreground."""
