"""Applies the ACLs to calls."""
