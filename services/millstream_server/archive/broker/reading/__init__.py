"""Reads the records below a log's local start, from the archive or from a restore source. Only a
broker that has one of them imports this."""
