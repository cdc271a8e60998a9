"""The parts of erasures that alerts and backups need too."""
