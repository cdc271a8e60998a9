"""Injects network, process and disk faults into a cluster of real processes."""
