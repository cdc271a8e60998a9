"""Policies in the simulated cluster: their workers, schedules and checks."""
