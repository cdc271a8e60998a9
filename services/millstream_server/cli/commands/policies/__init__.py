"""``millstream policy``, which masks secrets and drops noise before lines are stored."""
