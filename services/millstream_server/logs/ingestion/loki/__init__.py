"""Receives log lines from the senders of Loki's push API."""
