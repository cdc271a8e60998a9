"""Log lines: how they are interpreted and ingested."""
