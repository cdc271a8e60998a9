"""Finds the variables whose values Loguru prints below a source line of a traceback.

Only the column of its arrow connects a value with its name::

    connect(user, password)
            │     └ 'a b'
            └ 'ann'
"""

import re
from collections.abc import Iterator

from millstream_server.logs.masking.expressions import Span, compiled

#: An RE2 expression for an arrow before a text, also with escapes.
ARROW_HINT = r"""(?:\xe2\x94\x94|\\u2514|(?:  |\| )->) b?\\*["']"""
_ARROW = r" (?:└|->) "
# A long value lacks its closing quote.
_ANNOTATION = rf"""((?:[ |]|│)*){_ARROW}(?:b?(["'])(?P<value>.*?)\2?\r?\Z)?"""
_NAME = re.compile(r"\w{1,128}")


def annotated_variables(text: bytes) -> Iterator[tuple[bytes, Span]]:
    """Yield the name of each variable whose value is a text, and the position of that text."""
    if not compiled(_ARROW).search(text):
        return
    source = ""
    for line in compiled(r".++").finditer(text):
        annotation = compiled(_ANNOTATION).match(text, *line.span())
        if annotation is None:
            source = line[0].decode(errors="replace")
        elif annotation["value"]:
            column = len(annotation[1].decode()) + 1
            if name := _NAME.match(source, column):
                yield name[0].encode(), annotation.span("value")
