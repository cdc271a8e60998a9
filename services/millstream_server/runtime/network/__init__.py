"""Addresses, TLS and connections to other nodes."""
