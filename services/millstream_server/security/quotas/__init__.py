"""Enforces quotas: token buckets, the accounts of clients, and the admission of calls."""
