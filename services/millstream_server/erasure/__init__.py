"""Erasures, which remove the records that match a query from every copy.

A plan resolves the query to offsets, and passes over all brokers then remove those offsets.
docs/design/erasure.md describes the design.
"""
