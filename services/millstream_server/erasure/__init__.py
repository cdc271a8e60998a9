"""Erasures, which remove the records that match a query from every copy."""
