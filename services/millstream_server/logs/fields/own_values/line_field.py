"""Reads a field of one line.

A query names a field without knowing the format of a line. ``LineField("status")`` finds 502 in
each of these lines::

    {"message": "no stock", "status": 502}                       a member
    {"message": "no stock", "attributes": {"status": 502}}       a member of an object in NESTED
    ::1 - - [31/Jan/2026:12:00:00 +0000] "GET / HTTP/1.1" 502 0  a group of a text format
    call failed (status=502)                                     a pair in the text

It also looks in the record's *envelope*, which is its key and its headers. A core field has
aliases: ``LineField("level")`` finds ``severity`` in a line without ``level``.
"""

from functools import lru_cache

from millstream_server.logs.fields.extraction.locations import FieldLocation, Role, Source
from millstream_server.logs.fields.extraction.names import TOPIC, FieldName
from millstream_server.logs.fields.extraction.occurrences import occurrences_of
from millstream_server.logs.fields.extraction.parsed_line import ParsedLine
from millstream_server.logs.fields.own_values.precedence import least_role, roles_of
from millstream_server.logs.fields.own_values.values import NO_VALUES, LineValues


class LineField(FieldName):
    """A field that a query or a count names."""

    @property
    def is_own_in_headers(self) -> bool:
        """True if a header with the field's name has an own value, whatever the line's text."""
        return least_role(self.name, FieldLocation(Source.HEADER)) is Role.OWN

    def read(self, line: ParsedLine) -> LineValues:
        """Return the line's own values and its mentions."""
        if self.name == TOPIC:
            return LineValues.computed(line.topic)
        found = occurrences_of(self, line)
        if not found:
            return NO_VALUES
        locations = frozenset([location for location, _ in found])
        return LineValues(found, roles_of(self.name, line.shape, locations))


@lru_cache(maxsize=4096)  # A list of fields asks each block for up to a few thousand names.
def cached_field(name: str) -> LineField:
    """Return a shared ``LineField``, which is faster than creating one."""
    return LineField(name)
