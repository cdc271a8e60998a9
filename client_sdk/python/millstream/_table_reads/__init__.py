"""Reads a whole topic as a table, with a consumer and an admin client."""
