"""Millstream's server and command line."""
