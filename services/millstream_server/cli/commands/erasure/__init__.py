"""``millstream erase``: its commands, calls and output."""
