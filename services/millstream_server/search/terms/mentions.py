"""Decides which conditions of a filter see the mentions of their fields.

The line ``{"status":503,"msg":"expected status=200"}`` mentions the status 200. It matches::

                 status=200   status!=200
    SEARCH       no           yes
    NOWHERE      no           yes
    EVERYWHERE   yes          no
    BOTH         no           no
    EITHER       yes          yes

``===`` and the comparisons of levels concern own values. They see a mention only if it protects a
line, which means that it spares the line from an erasure or a drop, or has it masked.
"""

from enum import Enum, auto

from millstream_server.search.terms.field_term import FieldTerm, OwnValueTerm


class Mentions(Enum):
    """A way to read a filter."""

    #: Only own values count.
    SEARCH = auto()
    #: For erasures: a mention counts like an own value.
    EVERYWHERE = auto()
    #: Like ``SEARCH``, as one half of a policy's condition, which reads secrets and IDs literally.
    NOWHERE = auto()
    #: For drops and samples: the filter must hold both with and without the mentions.
    BOTH = auto()
    #: For masks: the filter must hold with the mentions, or without them.
    EITHER = auto()

    def read_binary_formats(self, *, is_negated: bool) -> bool:
        """True if a term for secrets reads binary formats. A secret's name in them is a mention,
        so it can have a line masked, but neither gets it dropped nor spares it from a mask."""
        if self is Mentions.EITHER:
            return not is_negated
        return self in (Mentions.SEARCH, Mentions.EVERYWHERE)

    def are_seen_by(self, term: FieldTerm, *, is_negated: bool) -> bool:
        """True if a term sees mentions. A negated term is within an odd number of negations. For
        ``BOTH`` and ``EITHER``, this describes the half that has the mentions."""
        if self in (Mentions.SEARCH, Mentions.NOWHERE):
            return False
        if not isinstance(term, OwnValueTerm):
            return True
        if is_negated:
            return self in (Mentions.EVERYWHERE, Mentions.BOTH)
        return self is Mentions.EITHER
