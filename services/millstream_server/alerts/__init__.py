"""Alerts on log lines: their rules, their evaluation and their notifications."""
