"""``make overload``: runs nodes at ten times their maximum load."""
