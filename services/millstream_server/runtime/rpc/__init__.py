"""The gRPC port of a node, and the steps that every call passes through."""
