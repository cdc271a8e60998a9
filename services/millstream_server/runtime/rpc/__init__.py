"""The gRPC port of a node: its table of calls, and the wrapper that serves each call."""
