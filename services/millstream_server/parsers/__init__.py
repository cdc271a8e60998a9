"""Stores, lists and tests the parsers that users define.

``logs.formats.parsers`` compiles a definition, and ``logs.fields.parsers`` applies it to lines.
"""
