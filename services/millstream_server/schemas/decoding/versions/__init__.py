"""Makes a field the same field in all versions of its schema, for queries.

Suppose that version 2 of an order renames ``amount`` to ``total``, and adds ``currency`` with the
default EUR. For the query ``total>50 currency=EUR``, the record ``{"amount":100}`` of version 1 is
then decoded as ``{"amount":100,"total":100,"currency":"EUR"}``. The text only gains members, and
only those that the query names, so fields are read from it as from any other line. Decoding also
keeps the *written* text, which is all that words, line filters and sizes see.

``lineages`` finds the versions of a record's schema, and ``outlines`` reduces each to its fields.
``planning`` unifies them by the rules of the SDK's tables, and returns the ``edits`` for one
version. ``resolver`` applies these to the records of a task.
"""
