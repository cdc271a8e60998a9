"""The options, files and output of ``millstream alert``."""
