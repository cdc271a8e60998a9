"""Backups, restores and erasures in the simulated cluster: their schedules and checks."""
