"""A broker's part in backups."""
