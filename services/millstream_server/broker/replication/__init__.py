"""Replication: leaders push batches to their followers, and maintain the ISR."""
