"""The query language: its parser, and how a query applies to a record. No I/O."""
