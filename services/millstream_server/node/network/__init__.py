"""The ports that a node serves, and its connections to other nodes."""
