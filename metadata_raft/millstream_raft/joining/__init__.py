"""Decides when a node with an empty folder may join the quorum, and in which state."""
