"""Builds the parts of a search that the SDK, the command line and the brokers agree on."""
