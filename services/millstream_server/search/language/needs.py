"""The fields, numbers and levels that lines must have for a query to work on them."""

from collections.abc import Collection, Iterable, Iterator
from typing import Literal, NamedTuple

from millstream_server.logs.derived_fields.extractions import (
    Extraction,
    extracted_names,
    with_extractions,
)
from millstream_server.logs.derived_fields.fields import (
    DurationField,
    ExtractedField,
    RouteField,
    derived_field,
    field_named,
    shown_name_of,
)
from millstream_server.logs.fields.parsing.keys import MESSAGE
from millstream_server.search.terms.term import Term
from millstream_server.search.terms.values import quoted_name

# `field=*` misses null, which a comparison of texts finds.
_PROBES = {"field": '{0}=* OR {0}>=""', "number": "{0}>=0 OR {0}<0", "level": "{0}>=trace"}
_PROBED_NAMES_MAX = 100


class Need(NamedTuple):
    """A field, a kind of value in it, or any match of the extraction that defines it."""

    name: str
    kind: Literal["field", "number", "level", "match"]

    @property
    def shown_name(self) -> str:
        """The name of the field in a query."""
        return shown_name_of(self.name)

    def is_supplied_by(self, parser_fields: Collection[str]) -> bool:
        """True if a parser with these fields may give a line the field."""
        field = field_named(self.name)
        if isinstance(field, ExtractedField):
            return False
        if isinstance(field, DurationField):
            return bool(field.sources_among(parser_fields))
        sources = field.sources if isinstance(field, RouteField) else field.names
        return any(name in parser_fields for name in sources if name != MESSAGE)

    @property
    def probe(self) -> str:
        """The query for the lines that meet the need."""
        field = derived_field(self.name)
        if field is None:
            return self._conditions
        if self.kind == "match":
            names = extracted_names(field.extractions)[:_PROBED_NAMES_MAX]
            any_field = " OR ".join(f"{quoted_name(name)}=*" for name in names)
            return with_extractions(any_field, field.extractions)
        return with_extractions(self._conditions, field.extractions)

    @property
    def _conditions(self) -> str:
        probe = _PROBES[self.kind]
        if (
            self.kind == "field" and field_named(self.name).is_level
        ):  # A format may imply the level.
            probe = "{0}=* OR {0}=null OR {0}>=trace"
        return probe.format(quoted_name(self.shown_name))


def need_to_match(extraction: Extraction) -> Need:
    """Return the need that an extraction finds a field in some line."""
    return Need(ExtractedField(extraction.names[0], [extraction]).name, "match")


def needs_of(query: Term | None, counted: Iterable[str]) -> Iterator[Need]:
    """Yield the needs of a query and of the counted fields."""
    yield from (Need(name, "field") for name in counted)
    for condition in query.conditions() if query else ():
        yield Need(condition.field.name, "level" if condition.kind == "level" else "field")
        if condition.kind == "number":
            yield Need(condition.field.name, "number")
