"""The logic of consumer groups. Pure: it has no I/O and no clock."""
