"""Describes the bytes of the records that have a value, so that a scan can skip all others."""
