"""``millstream topic``."""
