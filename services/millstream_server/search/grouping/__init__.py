"""Holds and ranks the groups of a count in bounded memory, for ``totals``."""
