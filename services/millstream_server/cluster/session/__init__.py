"""A node's connection to the metadata quorum: its session, its writes and the followed image."""
