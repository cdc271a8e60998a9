"""The asyncio producer and the blocking producer, which share a core that does no I/O."""
