"""The cluster's time, and how much of it has really passed (invariant 36, clocks)."""
