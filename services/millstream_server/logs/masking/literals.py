"""Expressions for the quoted texts of SQL and of programming languages, in the syntax of ``re``."""

#: The optional letters before a quote: Python's ``b``, ``r``, ``u`` and ``f``, SQL's ``E``, ``N``,
#: ``X`` and ``U&``, and MySQL's character sets.
PREFIX = r"(?i:br|rb|u&|_(?:utf8|latin1|binary)\w{0,3}+|[befnrux])?"
DOUBLE_QUOTED = r'"(?:[^"\\]++|\\.)*+"'
_SINGLE_QUOTED = r"'(?:[^'\\]++|\\.)*+'"
#: A text with its prefix and its quotes.
LITERAL = f"{PREFIX}(?:{DOUBLE_QUOTED}|{_SINGLE_QUOTED})"
#: PostgreSQL's ``$$text$$`` or ``$tag$text$tag$``. The limit keeps the time linear.
DOLLAR_QUOTED = r"(?P<tag>\$(?:[A-Za-z_]\w{0,31}+)?\$)(?P<dollar_text>(?s:.){1,256}?)(?P=tag)(?!\w)"
