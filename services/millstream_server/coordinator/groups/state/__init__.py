"""The state of consumer groups, and the records that store it."""
