"""The node's own log output, its probes and its metrics port."""
