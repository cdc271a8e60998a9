"""Backups, erasures and restores during a fault campaign."""
