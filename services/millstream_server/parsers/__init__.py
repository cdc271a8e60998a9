"""Stores, lists and tests the parsers that users define.

``logs.parsers`` compiles a definition, and ``logs.line.parsers`` applies the result to lines.
"""
