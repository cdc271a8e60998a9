"""``millstream group`` and ``millstream transaction``."""
