"""Warns when a search names a field that differs between the versions of a topic's schema.

A search reads each record with its writer's schema, whereas a table resolves aliases and defaults.
Each scan reports the schemas of its records, and ``lineages`` adds their other versions. A worker
lists the differences (``comparison``), the broker remembers them (``checks``), and ``advice`` finds
those that change the result of a search.
"""
