"""Runs real log shippers with the configuration files in deploy/shippers."""
