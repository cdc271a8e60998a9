"""The fields, numbers and levels that lines must have for a query to work on them."""

from collections.abc import Iterable, Iterator
from typing import Literal, NamedTuple

from millstream_server.logs.line.fields import LineField
from millstream_server.search.language.terms import Term
from millstream_server.search.language.values import quoted_name

# `field=*` misses null, which a comparison of texts finds.
_PROBES = {"field": '{0}=* OR {0}>=""', "number": "{0}>=0 OR {0}<0", "level": "{0}>=trace"}


class Need(NamedTuple):
    """A field, or a kind of value in it."""

    name: str
    kind: Literal["field", "number", "level"]

    @property
    def probe(self) -> str:
        """The query for the lines that meet the need."""
        probe = _PROBES[self.kind]
        if self.kind == "field" and LineField(self.name).is_level:  # A format may imply the level.
            probe = "{0}=* OR {0}=null OR {0}>=trace"
        return probe.format(quoted_name(self.name))


def needs_of(query: Term | None, counted: Iterable[str]) -> Iterator[Need]:
    """Yield the needs of a query and of the counted fields."""
    yield from (Need(name, "field") for name in counted)
    for condition in query.conditions() if query else ():
        yield Need(condition.field.name, "level" if condition.kind == "level" else "field")
        if condition.kind == "number":
            yield Need(condition.field.name, "number")
