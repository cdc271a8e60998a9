"""Campaigns that run the simulator of ``tests/simulation``."""
