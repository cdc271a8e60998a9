"""Lets a line of JSON keep its time, although it is too long to hold.

No part of such a line is valid JSON, so only its first members can supply the time.
"""

import re

from millstream_server.logs.formats.json_flaws import JSON_STRING

#: The members of such a line are searched within this length.
LEADING_CHARS_MAX = 16 * 1024
_TOKEN = re.compile(rf"{JSON_STRING}|[{{}}\[\],]")


def leading_members(start: str) -> str:
    """Return an object with the complete members at the start of a JSON object, or any other text
    as it is. For example, ``{"a": [1, 2], "b": "tea`` becomes ``{"a": [1, 2]}``."""
    if not start.startswith("{"):
        return start
    depth = 0
    end = 0
    for token in _TOKEN.finditer(start, 0, LEADING_CHARS_MAX):
        if token[0] in ("{", "["):
            depth += 1
        elif token[0] in ("}", "]"):
            depth -= 1
        elif token[0] == "," and depth == 1:
            end = token.start()
        if not depth:
            return start
    return start[:end] + "}" if end else start
