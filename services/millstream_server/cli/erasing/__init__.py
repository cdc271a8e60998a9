"""The calls and the output of ``millstream erase``."""
