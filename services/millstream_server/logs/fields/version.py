"""The version of the parser's logic."""

#: Sealed segments store fields and times of lines together with this number, and searches ignore
#: those of another version. Increase it whenever the same table of formats gives any line other
#: fields, or another level or time. A change of the table or of the level names needs no new
#: version, because each sealed segment records its table.
PARSER_VERSION = 1
