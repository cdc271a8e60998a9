"""The version of the parser's logic.

Increase it whenever the same table of formats gives any line other fields, or another level or
time. After a change of ``precedence``, no further source file needs an edit: searches ignore the
columns and summaries of other versions, brokers refresh their local files, and a search warns about
leaders with an older version. Add the new digest to ``test_parser_version.py``.

Archived files are never refreshed, so searches then parse their lines. To avoid that cost, describe
the change in ``corrections``. A change of the table or of the level names needs no new version,
because each sealed segment records its table.
"""

#: Releases 0.4.0 and 0.5.0 have version 1.
PARSER_VERSION = 2
