"""Decides when alerts fire, resolve and notify. No I/O."""
