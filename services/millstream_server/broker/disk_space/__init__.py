"""Watches how the disk fills, and keeps the logs within the broker's limit."""
