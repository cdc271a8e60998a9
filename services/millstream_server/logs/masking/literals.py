"""Expressions for the literals of SQL, shells and programming languages, for ``re``."""

#: The optional letters before a quote: Python's ``b``, ``r``, ``u`` and ``f``, SQL's ``E``, ``N``,
#: ``X`` and ``U&``, and MySQL's character sets.
PREFIX = r"(?i:br|rb|u&|_(?:utf8|latin1|binary)\w{0,3}+|[befnrux])?"
DOUBLE_QUOTED = r'"(?:[^"\\]++|\\.)*+"'
_SINGLE_QUOTED = r"'(?:[^'\\]++|\\.)*+'"
#: A text with its prefix and its quotes.
LITERAL = f"{PREFIX}(?:{DOUBLE_QUOTED}|{_SINGLE_QUOTED})"
#: PostgreSQL's ``$$text$$`` or ``$tag$text$tag$``. The limit keeps the time linear.
DOLLAR_QUOTED = r"(?P<tag>\$(?:[A-Za-z_]\w{0,31}+)?\$)(?P<dollar_text>(?s:.){1,256}?)(?P=tag)(?!\w)"
#: The ways in which a shell writes a single quote within single quotes.
SHELL_QUOTE = r"""'"'"'|'\\''"""
IN_SHELL_QUOTES = rf"(?:[^']++|{SHELL_QUOTE})*+"
#: Follows a quote that closes a text, unlike an apostrophe or a quote that opens the next text.
AFTER_QUOTE = (
    r"""(?=[)\]}>"']{0,16}+(?:[,;:.]?(?:\s|\Z|\\[nr])|/>|</|::\w"""
    r"""|[,;:&|][(\[{]{0,4}+(?:b?["']|[\w. -]{1,64}+(?:[=:,|)\]}]|\Z)))|>)"""
)
#: Follows a quote that seems to close a text, but opens a value, as in ``5" disk pin=" x"``.
PADDED_VALUE = r"""(?<==.) ++[^\s"'=]++(?<![:,(\[{\\])["'](?!\w++(?!=))"""
#: The authentication schemes that precede credentials.
SCHEMES = "(?i:bearer|basic|token|digest|negotiate|ntlm|api-?key|key|bot|splunk|ssws|oauth|dpop)"
#: A quote in HTML or XML, also for RE2.
QUOTE_ENTITY = "&(?:quot|apos|#0?3[49]|#x2[27]);"
#: The Base64 lines of a PEM block. If the block is truncated, the words after it are no part of it.
PEM_BODY = (
    r"[A-Za-z0-9+/=]++(?:\s++[A-Za-z0-9+/=]++)*+(?=\s*+-----END)"
    r"|(?:[A-Za-z0-9+/=]{16}|MI)[A-Za-z0-9+/=]*+"
    r"(?:\s++(?![a-z]++=\w|[A-Z]?[a-z]++ |[A-Z]++ |[0-9]++-|[A-Za-z]++:)[A-Za-z0-9+/=]++)*+"
)
_FIRST_TEXT = rf"""(?:\s*+[\w.]{{1,64}}+[(=,:]){{0,8}}\s*+(?:{PREFIX}["']|\$\$)"""
#: The name of a function or class before its arguments. A password may have a bracket too, so a
#: call must have a text among its first arguments, or close soon.
CALL = (
    r"(?:new )?[A-Za-z_][\w.:]{0,127}+"
    rf"(?: ?(?=\({_FIRST_TEXT})|(?=[\[{{]{_FIRST_TEXT})|(?=\([^()\n]{{0,256}}+\)))"
)
#: Source code that obtains a value: ``get_key(user)``, ``os.environ['KEY']`` or ``a.get("key")``.
LOOKUP = (
    r"""(?:[A-Za-z_]++\.)*+[a-z_][A-Za-z_]++\([a-z_., ]*+\)"""
    r"""|[A-Za-z_.]+(?:(?<=get)\(|(?<=env)\(|\[)["'][A-Za-z_-]++["'][)\]]"""
)
# Without quotes, a word ends at the quote or the escaped line break of an enclosing text.
_BARE_WORD = rf"""(?!\\++["'xu])(?:[^\s"'\\]++|["'](?!{AFTER_QUOTE})|\\(?![\\"'nrxu]))++"""
_IN_DOUBLE_QUOTES = r'(?:[^"\\\n]++|\\.)++'
#: An argument of a command. The last group is its content.
SHELL_WORD = rf"""(?:'({IN_SHELL_QUOTES})'(?!\w)|"({_IN_DOUBLE_QUOTES})"(?!\w)|({_BARE_WORD}))"""
#: The argument ``user:password``. The last group is the password.
USER_AND_SHELL_WORD = (
    rf"""(?:'[^\s:']*+:({IN_SHELL_QUOTES})'|"[^\s:"]*+:({_IN_DOUBLE_QUOTES})"|"""
    rf"""[^\s:"'\\]*+:{SHELL_WORD})"""
)
