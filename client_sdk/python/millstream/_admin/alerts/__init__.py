"""The types, messages and RPCs of alert rules, their destinations and saved searches."""
