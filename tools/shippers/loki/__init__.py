"""Runs third-party senders of Loki's push API against a node."""
