"""Writes a partition's segments and manifests, and resolves conflicts with its log."""
