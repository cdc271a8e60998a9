"""Receives log lines: each protocol decodes its requests, and stores the lines with a writer."""
