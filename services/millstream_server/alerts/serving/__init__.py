"""The public services of alert rules and saved searches."""
