"""Admin operations on alert rules, their destinations and saved searches."""
