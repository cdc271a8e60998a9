"""Shards: state machines that are stored in replicated logs."""
