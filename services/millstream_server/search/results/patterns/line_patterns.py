"""Translates the template of a message into a LogQL pattern for its whole line. No I/O.

Millstream's templates describe a decoded message, but LogQL's ``|>`` and ``| pattern`` match the
raw line from its start to its end. A template is therefore aligned with one of its lines::

    template  user "<*>" paid <*>
    line      {"time":17,"msg":"user \\"kim\\" paid 12"}
    pattern   <_>user <_> paid <_>

The pattern keeps the pieces of the template that the line has verbatim. It finds each piece as
LogQL does, at its first occurrence after the previous one, so it always matches that line. Other
lines with the template have the same pieces in the same order, unless their format differs.
"""

import re
from collections.abc import Iterable, Iterator

CAPTURE = "<_>"

# Besides wildcards: `<` could begin a capture, and Grafana puts a pattern between backticks and
# replaces its variables.
_BETWEEN_PIECES = re.compile(r"<\*>|[<`\\$…]")
# These join the parts of a signature whose order in the line is unknown: a message and its reason,
# the members of an object, and the frames of an exception.
_BETWEEN_PARTS = re.compile(r": |, | @ | < ")
_TOKEN = re.compile(r"\w+|\W")
_WORD = re.compile(r"[^\W\d_]\w*")
# A capture needs at least one character, so it must include the quotes of an empty value.
_QUOTES = "\"'"
_PIECES_MAX = 100


def line_pattern(template: str, line: str) -> str:
    """Return a pattern that matches a line, and that has only pieces of its template or signature.
    It is just ``CAPTURE`` if the two have nothing in common."""
    spans = _spans([template], line)
    parts = _BETWEEN_PARTS.split(template)
    if len(parts) > 1:
        reordered = _spans(sorted(parts, key=lambda part: _position(part, line)), line)
        spans = max(spans, reordered, key=lambda found: sum(map(len, found)))
    if not spans:
        return CAPTURE
    middle = CAPTURE.join(line[span.start : span.stop] for span in spans)
    return CAPTURE * (spans[0].start > 0) + middle + CAPTURE * (spans[-1].stop < len(line))


def widened(pattern: str, template: str) -> str:
    """Reduce the ``line_pattern`` of a signature to the pieces of its cluster's template."""
    # No template has this character.
    return line_pattern(template, pattern.replace(CAPTURE, "\0"))


def _position(part: str, line: str) -> int:
    """Estimate where a part begins. A quoted word is probably a key or the start of a message."""
    word = _WORD.search(part)
    if word is None:
        return -1
    spellings = f'"{word[0]}"', f'"{word[0]}', word[0]
    return next((at for at in map(line.find, spellings) if at >= 0), -1)


def _spans(parts: Iterable[str], line: str) -> list[range]:
    """Return the places of the pieces, in order, with at least one character between them."""
    spans: list[range] = []
    position = 0
    for text in (text for part in parts for text in _BETWEEN_PIECES.split(part)):
        for span in _verbatim_spans(text, line, position):
            if not spans or span.start > position:
                spans.append(span)
                position = span.stop
    return spans[:_PIECES_MAX]


def _verbatim_spans(text: str, line: str, position: int) -> Iterator[range]:
    """Divide a text into the longest pieces that the line has from a position on. A piece without
    a word says nothing, and is omitted."""
    tokens = [text] if line.find(text, position) >= 0 else _TOKEN.findall(text)
    index = 0
    while index < len(tokens):
        piece = tokens[index]
        index += 1
        while index < len(tokens) and line.find(piece + tokens[index], position) >= 0:
            piece += tokens[index]
            index += 1
        piece = piece.strip(_QUOTES)
        start = line.find(piece, position) if _WORD.search(piece) else -1
        if start >= 0:
            yield range(start, start + len(piece))
            position = start + len(piece)
