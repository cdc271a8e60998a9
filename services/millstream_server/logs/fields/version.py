"""The version of the parser's logic.

Increase it whenever the same table of formats gives any line other fields, or another level or
time. Brokers then refresh their local files. Searches ignore the columns and summaries of any other
version, so archived files become slower. A change of the table or of the level names needs no new
version, because each sealed segment records its table.

"Changing the precedence of fields" in ``docs/design/extending.md`` lists the steps.
"""

#: Releases 0.4.0 and 0.5.0 have version 1, and release 0.6.0 has version 2.
PARSER_VERSION = 2
