"""Reads the records below a log's local start. Only a broker with an archive imports this."""
