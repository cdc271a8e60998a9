"""Sealing in the simulated cluster: its workers, schedules and checks."""
