"""Finds the value of a name that is itself a quoted text, in JSON and in printed objects.

The notations are the tuple ``('name', 'value')``, the nested list ``[["name", "value"]]``, the
arguments ``'--name', 'value'``, and the object ``{"name": "name", "value": "value"}``. In any other
list, such as ``['username', 'password', 'email']``, the next item is probably just another name.
"""

import re

from millstream_server.logs.masking.literals import LITERAL

# A text, or a wrapper such as SecretStr('text').
_TEXT = rf"{LITERAL}|[\w.]++\({LITERAL}\)".encode()
# The forms of users have these fields next to a password.
_OTHER_NAME = (
    rb"""["'](?:e?mail|user_?name|(?:new_|old_|confirm_)password[12]?"""
    rb"""|password(?:[12]|_confirm(?:ation)?))["']"""
)
_NEXT_ITEM = re.compile(
    rb"""\s*+,\s*+(?:(?P<member>["']?[Vv]alue["']?\s*+:\s*+)"""
    rb"|(?!%s)(?=(?:%s|[0-9]++|\[[^\[\]]*+\])\s*+(?:(?P<last>[)\]])|,)))" % (_OTHER_NAME, _TEXT),
    re.DOTALL,
)
# This is matched backwards from the end of the name.
_REVERSED_NAME = re.compile(
    rb"""(["'])(?P<name>[^\s"']++)\1[bu]?\s*+(?P<first>\(|\[\s*+(?:\[|,\s*+\]))?"""
)
_BEFORE_BYTES_MAX = 256
_OPTION_VALUE = re.compile(rb"""[bu]?["'](?!--[a-z][a-z-]+["'=]|-[A-Za-z]["'])""")


def listed_value_start(text: bytes, name_end: int) -> int | None:
    """Return the start of the value for a name, given the position after its closing quote."""
    item = _NEXT_ITEM.match(text, name_end)
    if item is None:
        return None
    before = _REVERSED_NAME.match(text[max(name_end - _BEFORE_BYTES_MAX, 0) : name_end][::-1])
    if before is None:
        return None
    name = before["name"][::-1]
    if name.startswith(b"-"):
        has_value = not name.startswith(b"--no-") and _OPTION_VALUE.match(text, item.end())
        return item.end() if has_value and not item["member"] else None
    return item.end() if item["member"] or (before["first"] and item["last"]) else None
