"""The shard runtime, which runs any state machine that is stored in a replicated log."""
