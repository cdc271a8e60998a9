"""``millstream alert``: its commands, options, files and output."""
