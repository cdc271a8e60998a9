"""Avro's schemas and primitive values, for typed topics, tables, searches and the registry."""
