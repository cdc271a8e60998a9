"""The terms of a query, with one module for each kind. ``term`` has their interface.

A term sees only the texts and the named values of a line, and knows no log format. Brokers parse
queries, so these modules import neither NumPy nor Arrow.
"""
