"""``millstream produce`` and ``millstream consume``."""
