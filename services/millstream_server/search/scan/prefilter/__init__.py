"""The prefilter, which finds the records that may match a query without parsing them.

Parsing a line is many times slower than searching its bytes. So for ``timeout user=kim``, a
scan first looks for ``timeout`` and ``kim``, and parses only the records that have both.
The modules use these terms:

- A *required literal* is a text that every matching record contains. A query supplies sets of
  alternative literals (``logs/fields/spelling``), and ``literals.py`` searches for them.
- A *format literal* is a text that every line of a log format contains. It finds the lines that
  have a field or a level without spelling it.
- An *escape* makes the stored bytes differ from the text that a query sees, and may therefore hide
  a literal. JSON escapes and colour codes are the usual ones.
  ``logs/fields/spelling/escapes.py`` lists all kinds.
- A *candidate* is a record with a literal, or with an escape that may hide one. Only candidates are
  parsed. ``scan/literal_rows.py`` finds those of a block.
"""
