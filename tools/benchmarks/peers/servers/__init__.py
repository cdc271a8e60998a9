"""The servers of each system: how to get, start and end them."""
