"""The query routes of Loki's HTTP API."""
