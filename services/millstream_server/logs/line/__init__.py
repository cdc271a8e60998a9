"""Interprets a record as a log line. No I/O, and no imports from the rest of the server."""
