"""The literals of the access lines that have certain statuses.

An access line does not spell the name ``status``, so a condition on that field would have to parse
all such lines. But the table of formats knows the bytes around a status, and few lines have an
unusual one. For ``status>=500``, only the lines with a text such as ``" 502`` are parsed.
"""

from collections.abc import Callable

from millstream_server.logs.fields.spelling.requirements import FormatLiteral
from millstream_server.logs.formats.table import TEXT_FORMATS

STATUS = "status"
_USUAL = "200"
# Proxies write these if there was no response.
_WITHOUT_RESPONSE = ("0", "-1")


def status_literals(accepts: Callable[[str], object]) -> list[FormatLiteral] | None:
    """Return the literals of the text formats whose status is accepted, or None if looking for the
    status would not exclude most lines."""
    if any(map(accepts, (_USUAL, *_WITHOUT_RESPONSE))):
        return None
    accepted = filter(accepts, (f"{number:03d}" for number in range(1000)))
    first_digits = "".join(sorted({status[0] for status in accepted}))
    if not first_digits:
        return None
    literals = []
    for row in TEXT_FORMATS:
        if row.codes and row.codes.group == STATUS:
            pattern = row.codes.context % rf"[{first_digits}]\d\d"
            literals.append(FormatLiteral(row.literal.encode(), pattern.encode()))
        elif STATUS in row.groups.values():
            literals.append(FormatLiteral(row.literal.encode()))
    return list(dict.fromkeys(literals))
