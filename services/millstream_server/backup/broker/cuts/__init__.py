"""Takes the cuts of backups, and serves the captured logs."""
