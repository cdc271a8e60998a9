"""Brings the backup of one partition up to date."""
