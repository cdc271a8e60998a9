"""Restores partitions from a backup. A broker imports this only if it has a restore source."""
