"""Compiles the definition of a parser into the rule that ``logs.line.parsers`` applies."""
