"""The asyncio consumer and the blocking consumer, which share a core that does no I/O."""
