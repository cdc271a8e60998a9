"""Log lines: how they are interpreted, ingested and queried."""
