"""Reads and changes the catalog, for the services of alerts, saved searches and parsers."""
