"""The objects of a backup, without I/O."""
