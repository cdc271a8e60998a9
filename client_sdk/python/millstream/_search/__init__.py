"""Searches topics through the brokers' ``Search`` RPC."""
