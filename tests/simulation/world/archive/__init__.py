"""The archive of the simulated cluster: its store, faults, schedules and checks."""
