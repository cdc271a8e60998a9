"""Runs ``millstream ship`` on the logs of real servers."""
