"""Installs, starts and stops the servers of each system."""
