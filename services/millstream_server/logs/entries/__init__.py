"""Converts the bytes of a log file or stream to entries. Pure and incremental."""
