"""Turns a group's value into the value of an Alertmanager label.

Alertmanager copies labels into the titles of chat messages without escaping them, and a label
cannot be marked as code. So each character that could form a mention, link or markup is replaced.
The result must never change: routes and silences match it, and Alertmanager takes an alert with
other labels for another alert. The annotations have the exact values.
"""

import re

from millstream_server.alerts.delivery.payloads.text import shortened
from millstream_server.runtime.text.control_characters import visible

_LENGTH_MAX = 400
_DOT = "\N{ONE DOT LEADER}"
_COLON = "\N{RATIO}"
_SIMILAR = dict(zip("<>@`*~_#&|$]\\", "‹›＠ˋ∗∼＿＃＆¦＄］＼", strict=True))
_SIMILAR |= {":": _COLON} | dict.fromkeys(".。．｡", _DOT)
_ACTIVE = re.compile(
    r"""
      [<>@`*~|]
    | (?<![a-z0-9])_ | _(?![a-z0-9])                 # emphasis, unlike in snake_case
    | \#(?=\S) | ^\#                                 # a channel or a heading
    | &(?=\#|\w+;)                                   # an HTML entity
    | \](?=\s*[(:])                                  # a Markdown link, or its definition
    | \$(?=.*\$) | \\(?=[(\[\\])                     # a formula, or a network share
    | (?<=\S)[.。．｡](?=[^\W\d_][^\x00-@\[-`{-~])    # a domain name
    | (?<=www)\.(?=\w)
    | (?<=\d)\.(?=\d+\.\d+\.\d)                      # an IP address
    | :(?=//) | (?<=[a-z]):(?=[\w/+%])               # a URL's scheme
    | (?<![\w"]):(?=[\w+-]+:)                        # an emoji
    """,
    re.VERBOSE | re.IGNORECASE,
)


def label_value(text: str) -> str:
    """Return a short, single line without mentions, links or markup. Host names stay easy to type
    into a matcher: ``example[.]com``."""
    line = visible(" ".join(shortened(text, _LENGTH_MAX).split()))
    line = _ACTIVE.sub(lambda found: _SIMILAR[found[0]], shortened(line, _LENGTH_MAX))
    line = re.sub(rf"{_DOT}(?=\w)", "[.]", line)
    return re.sub(rf"{_COLON}(?=[\w/])", "[:]", line)
