"""The version of the parser's results."""

#: Sealed segments store fields and times of lines together with this number, and searches ignore
#: those of another version. Increase it whenever any line gets other fields, or another level or
#: time.
PARSER_VERSION = 1
