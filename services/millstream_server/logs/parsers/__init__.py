"""The parsers that users define for their own log formats.

- ``definitions`` compiles a definition, in any notation, into a rule.
- ``matching`` applies the rules of a topic to one line, which gains a layer of fields.
- ``bulk`` does the same for many lines, with the same results.
- ``topic_parsers`` finds the rules of a topic.

The package ``millstream_server.parser_service`` stores, lists and tests the definitions.
"""
