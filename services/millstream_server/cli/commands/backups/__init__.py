"""``millstream backup`` and ``millstream restore``."""
