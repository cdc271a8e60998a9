"""Reads the payloads of a schema into Arrow, and unifies the *shapes* of a schema's versions.

``read_table`` builds its columns with these modules, and a search uses them to follow a field
across versions by the same rules. They need pyarrow.
"""
