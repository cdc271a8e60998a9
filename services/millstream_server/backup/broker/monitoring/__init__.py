"""The metrics and health rules of backups, restores and erasures."""
