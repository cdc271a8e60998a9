"""Uploads the sealed segments of the partitions that a broker leads, and maintains them in the
archive. docs/design/archive.md explains the protocol."""
