"""Recognizes the syntax around a pair from the text before its name.

Any character may be part of a password, so a value cannot show where it ends. Its surroundings can:
``&`` ends a value in ``?a=1&password=x&b=2``, but not in the line ``SECRET_KEY=x&b=2``.
"""

import re
from enum import Enum, auto
from typing import NamedTuple

from millstream_server.logs.masking.expressions import compiled

# These follow a name that is itself a value.
_VALUE_LABELS = (
    r"""["'] (?:type="\w{1,16}" )?value=""",  # <add key="name" value="x"/>
    r"</(?:name|key)>\s{0,64}<(?:value|string)>(?:\s{0,64}<string>)?",
    r"""["']?\r?\n {0,64}value: """,  # The variables of a pod, in YAML
    r'"\r\n\r\n',  # multipart/form-data
)
_SIGNS = (
    r"=>\s{1,64}string\([0-9]++\) ",  # PHP's var_dump
    r"[ \t]{1,64}+=> ?",
    r"""=>(?: (?![\w.]++=[^=\s])|(?=["'\[{]))|(?<=\W)=>""",  # Not the value >x
    r"(?:: str)?[ \t]{1,64}+:?=(?!=)[ \t]{0,8}",  # Source code and local variables
    r"""=(?: (?=["']))?""",  # Any other space means an empty value.
    # Rich moves a long text to the next line of its box.
    r"""(?<=["']):(?:\s|│){1,512}+(?=b?["'](?!\w++["']:))""",
    r"[ \t]{0,64}+:(?!:|//)[ \t]{0,64}",
    r"""(?:\s++[\w:.-]++=(?:"[^"<]*+"|'[^'<]*+')){0,8}+>""",  # The rest of a start tag
    r"""(?<=["'])(?P<listed>)(?=\s*+,)""",  # ``listed_value_start`` decides about this item.
)
#: Follows a name.
SEPARATOR = (
    f"(?P<separator>{'|'.join(_VALUE_LABELS)}"
    r"""|(?P<quote>["']?)(?:[\]`]|%5D)?"""
    f"(?:{'|'.join(_SIGNS)})|(?P<option> ++))"
)
_SPACE = r"(?:\s|\\+[nrt])"
_SEPARATOR_HINT = (
    rf"""(?:\\*["']){{0,2}}(?:[\]`]|%5D)?{_SPACE}*(?:[=:>]|value[=:]|type=)|\\*["']{_SPACE}*,"""
    rf"""|</(?:name|key)>|\\*"(?:\r|\\+r)|{_SPACE}+[\w:.-]+=\\*["']"""
)
# This bounds the time per pair. A bracket that opens earlier is assumed to be still open.
BEFORE_BYTES_MAX = 512
_NAME_BYTES = bytes(byte for byte in range(128) if re.match(r"[\w.%-]", chr(byte)))
_SETTING = r"[ \t]*+[\w.-]++(?:: | ++= )"
_HEADER = r"[A-Z][A-Za-z]*+(?:-\w++)++: "
_VARIABLE = r"[A-Z_][A-Z0-9_]*+="
_BEFORE_COMMAND = r"[A-Za-z]*+\S++ [a-z][a-z-]++ "  # API_KEY=a1 aws s3 ls
# A line with one of these is a command, a sentence or a list of pairs.
_MORE_THAN_VALUE = (
    r" (?:--?[a-z]++ |--[a-z]{3}|\.?/[a-z]{3}|(?:[a-z_]{3,}+|id)[=:]|[a-z]=[0-9]|\([a-z]{3})"
    r"|(?: |\A\S*[,;&|])[A-Z_]{3,}+=|\\n[A-Z_]{3}|\A[\w.~+/%-]++[,;&|][a-z_]{3,}+="
    r"| (?:psql|pg_\w++|mysql\w*+|python3?|node|npm|java|docker"
    r"|make|bash|is|was|not|for|from)(?!\S)"
)


def pair_hint(names: str, value: str = "") -> str:
    """Return an RE2 expression for some names before their values, also with escaped quotes."""
    rest = rf"(?:[^\w,]|\\+[nrt]|b|value|string)*{value}" if value else ""
    return rf"(?i:(?:(?:{names})(?:{_SEPARATOR_HINT})|-(?:-[\w.-]*)?(?:{names}) ){rest})"


class Syntax(Enum):
    """The notations that end a value without quotes in different ways."""

    ELEMENT = auto()  # <password>x</password>
    ARGUMENT = auto()  # --password x
    QUERY = auto()  # ?password=x&a=1
    USER_INFO = auto()  # https://token:x@host
    CONNECTION_STRING = auto()  # Server=a;Password=x y;User Id=b
    COLUMNS = auto()  # ERROR|password=x|a=1
    CSV = auto()  # ERROR,ann,password=x,401
    LINE = auto()  # DB_PASSWORD=x y, or a header of HTTP
    SETTING = auto()  # password: x y  # comment
    SENTENCE = auto()  # Anything else, including logfmt and printed objects.


class PairStart(NamedTuple):
    """The text that leads to a value."""

    #: The text before the name, up to ``BEFORE_BYTES_MAX``.
    before: bytes
    #: The whole name, such as ``--db-password``.
    name: bytes
    separator: bytes
    syntax: Syntax

    @property
    def is_partial(self) -> bool:
        """True if ``before`` may lack the start of the text."""
        return len(self.before) + len(self.name) >= BEFORE_BYTES_MAX


def pair_start(found: re.Match[bytes]) -> PairStart | None:
    """Describe a match that ends with ``SEPARATOR``. Return None if it introduces no value."""
    name_end = found.start("separator")
    head = found.string[max(name_end - BEFORE_BYTES_MAX, 0) : name_end]
    separator = found["separator"]
    before = head.rstrip(_NAME_BYTES + b"[]" if separator.startswith(b"]") else _NAME_BYTES)
    name = head[len(before) :]
    syntax = _syntax_of(found, before, name)
    return PairStart(before, name, separator, syntax) if syntax else None


def _syntax_of(found: re.Match[bytes], before: bytes, name: bytes) -> Syntax | None:
    separator = found["separator"]
    if separator.endswith(b">") and not separator.endswith(b"=>"):
        is_end_tag = before.removesuffix(b":").rstrip(_NAME_BYTES).endswith(b"</")
        return (
            None
            if is_end_tag or b"<" not in before or before.endswith(b'for="')
            else Syntax.ELEMENT
        )
    if found["option"]:
        is_option = compiled(r"--?(?!no-|ask-)\w").match(name)
        return Syntax.ARGUMENT if is_option else None
    is_after_word = before.endswith(b" ") and not before.endswith(b", ")
    if (
        separator == b"="
        and is_after_word
        and (name.startswith(b"-") or before.endswith((b"export ", b" -e ", b" --env ")))
    ):
        return Syntax.ARGUMENT
    if separator == b":" and before.endswith(b"://"):
        return Syntax.USER_INFO
    if before.endswith((b"?", b"&", b"&amp;")):
        return Syntax.QUERY
    if before.endswith(b"|"):
        return Syntax.COLUMNS
    if before.endswith(b";") or (name + separator) in (b"Password=", b"Pwd="):
        return Syntax.CONNECTION_STRING
    if before.endswith(b",") and compiled(r"(?:,[^=:, ]*+){2}\Z").search(before):
        return Syntax.CSV
    return _syntax_of_line(found, before, name) or Syntax.SENTENCE


def _syntax_of_line(found: re.Match[bytes], before: bytes, name: bytes) -> Syntax | None:
    """Return None unless a pair has its line to itself."""
    earlier, _, indent = before.rpartition(b"\n")
    if indent.strip():
        return None
    label = indent + name + found["separator"]
    rest, _, later = found.string[found.end() : found.end() + BEFORE_BYTES_MAX].partition(b"\n")
    is_alone = not compiled(_MORE_THAN_VALUE).search(rest)
    neighbours = (earlier.rpartition(b"\n")[2], later)
    variable = compiled(_VARIABLE)
    if variable.match(label):
        if all(map(variable.match, neighbours)):
            return Syntax.LINE
        is_command = compiled(_BEFORE_COMMAND).match(rest) and not any(
            map(variable.match, neighbours)
        )
        return Syntax.LINE if is_alone and not is_command else None
    setting = compiled(_SETTING)
    if not setting.match(label):
        return None
    if any(map(setting.match, neighbours)):
        return Syntax.LINE if compiled(_HEADER).match(label) else Syntax.SETTING
    is_passphrase = is_alone and compiled(r"[A-Za-z][a-z]*+ ").match(rest)
    return Syntax.SETTING if is_passphrase else None
