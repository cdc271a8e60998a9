"""Rewrites a query on the broker, in terms of LogQL that workers can run. Does no I/O."""
