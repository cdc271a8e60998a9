"""Transactional producers and read_committed consumers on the simulated cluster, and their
checks."""
