"""Takes screenshots of the web console."""
