"""Serves the cluster's metadata to clients."""
