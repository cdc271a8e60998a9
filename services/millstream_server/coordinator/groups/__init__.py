"""The logic of consumer groups. This package does no I/O and reads no clock."""
