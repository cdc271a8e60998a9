"""The definitions that all server packages share: the internal protos and the errors."""
