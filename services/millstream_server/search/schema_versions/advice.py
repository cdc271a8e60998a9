"""Decides which field changes affect a search, and says how to cover all versions. No I/O."""

import json
import re
from collections.abc import Iterable, Iterator, Sequence
from functools import cached_property
from typing import NamedTuple, Protocol

from millstream_server.logs.derived_fields.fields import WRITTEN_PREFIX, shown_name_of
from millstream_server.logs.fields.extraction.parsed_line import ParsedLine
from millstream_server.logs.fields.parsing.numbers import number_in
from millstream_server.runtime.text.code_spans import as_code, listed_as_code
from millstream_server.search.language.parser import spelled_terms, split_positions
from millstream_server.search.schema_versions.model import ANY_KEY, FieldChange
from millstream_server.search.statistics.names import parse_statistic, with_field
from millstream_server.search.terms.members import HasMember
from millstream_server.search.terms.operators import AllOf, AnyOf, Not, leaves_of
from millstream_server.search.terms.term import Term
from millstream_server.search.terms.values import quoted_name, quoted_value

# The text after a field's name: the sign and the value.
_TEST = re.compile(r"\s*(===|==|=|!=|<=|>=|<|>|~|!~|(?:in|IN)(?=\s*\())\s*(.*)", re.DOTALL)
SQL = "the topic's own table in `millstream sql`, which resolves the versions"
_BEGINNING = "Some schema versions of "


class Uses(Protocol):
    """The fields that a query names, in any language."""

    @property
    def names_fields(self) -> bool:
        """False if the query only looks for words."""

    def misreadings(self, changes: Sequence[FieldChange]) -> Iterable[str]:
        """Describe each use that misreads some versions. Each text begins with ``cause_of``."""


def version_warning(topics: str, text: str) -> str:
    """Return a warning that says something about some versions of a topic's schema."""
    return f"{_BEGINNING}{topics} {text}"


def is_version_warning(text: str) -> bool:
    """True for the result of ``version_warning``."""
    return text.startswith(_BEGINNING)


class _Condition(NamedTuple):
    """A term on a field, with the NOT that directly precedes it."""

    name: str
    term: Term
    is_negated: bool
    #: Both are empty for a term that does not begin with the name, such as pasted JSON.
    sign: str
    value: str
    #: The AND or the OR that joins it to its neighbours, or else the term itself.
    parent: Term

    def holds_for(self, texts: Sequence[str]) -> bool:
        """True if an event matches whose field has these values."""
        value = json.dumps({self.name: texts} if texts else {}).encode()
        return self.term.matches(ParsedLine("", None, value, (), is_event=True)) != self.is_negated

    @property
    def test(self) -> tuple[bool, str, str]:
        return self.is_negated, self.sign, self.value.strip("\"'")


class FieldUses:
    """The fields that a search names. Its query and its statistics must be valid."""

    def __init__(
        self,
        query: str,
        fields: Sequence[str] = (),
        statistics: Sequence[str] = (),
        *,
        hides_values: bool = False,
    ) -> None:
        """``fields`` are counted or shown. ``hides_values`` keeps the query's values out of the
        warnings, which may end up in a log."""
        self._query = query
        self._fields = [name.removeprefix(WRITTEN_PREFIX) for name in fields if name != "*"]
        self._statistics = statistics
        self._hides_values = hides_values

    @property
    def names_fields(self) -> bool:
        """False if the search only looks for words."""
        return bool(self._fields or self._statistics or self._conditions)

    def misreadings(self, changes: Sequence[FieldChange]) -> list[str]:
        """Describe each use that misreads some versions."""
        return [*self._of_query(changes), *self._of_fields(changes), *self._of_statistics(changes)]

    @cached_property
    def _conditions(self) -> list[_Condition]:
        root, texts = spelled_terms(split_positions(self._query).rest)
        return list(_conditions_in(root, root, texts)) if root else []

    def _of_query(self, changes: Sequence[FieldChange]) -> Iterator[str]:
        for condition in self._conditions:
            names, default = change_of(condition.name, changes)
            if default and (
                condition.holds_for(default) == condition.holds_for(())
                or self._tests_presence(condition.name)
            ):
                default = ()
            if default or not all(self._has_twin(condition, name) for name in names[1:]):
                yield f"{cause_of(names, default)}. {self._remedy(condition, names, default)}"

    def _tests_presence(self, name: str) -> bool:
        """True if the query itself says what to do with the records that lack a field."""
        return any(each.name == name and each.value == "*" for each in self._conditions)

    def _has_twin(self, condition: _Condition, name: str) -> bool:
        """True if the query applies a condition to another name as ``_remedy`` would."""
        twins = [each for each in self._conditions if each.name == name]
        if not condition.sign:
            return bool(twins)
        return isinstance(condition.parent, AllOf if condition.holds_for(()) else AnyOf) and any(
            each.parent is condition.parent and each.test == condition.test for each in twins
        )

    def _remedy(self, condition: _Condition, names: Sequence[str], default: Sequence[str]) -> str:
        if not condition.sign:
            return "The query misreads their records. Write a condition for each version."
        value = condition.value
        if self._hides_values and value != "*":
            value = "(VALUES)" if condition.sign == "in" else "VALUE"
        test = f" in {value}" if condition.sign == "in" else condition.sign + value
        negation = "NOT " if condition.is_negated else ""
        terms = [f"{negation}{quoted_name(name)}{test}" for name in names]
        matches_absence = condition.holds_for(())
        if default:
            terms.append(_presence(names) if matches_absence else _absence(names))
        effect = "may wrongly match" if matches_absence else "misses"
        covering = f"({(' AND ' if matches_absence else ' OR ').join(terms)})"
        return (
            f"{as_code(terms[0])} {effect} their records. To cover all versions, write "
            f"{as_code(covering)}"
        )

    def _of_fields(self, changes: Sequence[FieldChange]) -> Iterator[str]:
        for name in self._fields:
            names, default = change_of(name, changes)
            if default:
                yield f"{cause_of(names, default)}. Their records have no value here. Use {SQL}."
            elif not set(names) <= set(self._fields):
                yield (
                    f"{cause_of(names, ())}. Their records have no value here. Name "
                    f"{listed_as_code(map(quoted_name, names), ' and ')}, or use {SQL}."
                )

    def _of_statistics(self, changes: Sequence[FieldChange]) -> Iterator[str]:
        parsed = list(map(parse_statistic, self._statistics))
        for text, statistic in zip(self._statistics, parsed, strict=True):
            names, default = change_of(statistic.field.removeprefix(WRITTEN_PREFIX), changes)
            if statistic.function == "sum" and not any(map(number_in, default)):
                default = ()
            if default:
                yield f"{cause_of(names, default)}. {as_code(text)} omits their records. Use {SQL}."
            elif not all(statistic._replace(field=name) in parsed for name in names[1:]):
                others = listed_as_code((with_field(text, name) for name in names[1:]), " and ")
                yield (
                    f"{cause_of(names, ())}. {as_code(text)} omits their records. Also compute "
                    f"{others}, or use {SQL}."
                )


def _conditions_in(term: Term, parent: Term, texts: dict[int, str]) -> Iterator[_Condition]:
    inner, is_negated = term, False
    while id(inner) not in texts and isinstance(inner, Not):
        inner, is_negated = inner.term, not is_negated
    if id(inner) in texts:
        fields = [each.field for each in inner.conditions()]
        fields += (leaf.field for leaf in leaves_of(inner) if isinstance(leaf, HasMember))
        for name in dict.fromkeys(shown_name_of(field.name) for field in fields):
            sign, value = _test_in(texts[id(inner)], name)
            own_name = name.removeprefix(WRITTEN_PREFIX)
            yield _Condition(own_name, inner, is_negated, sign, value, parent)
    elif isinstance(inner, AllOf | AnyOf):
        is_flat = inner is term and type(inner) is type(parent)
        for part in inner.terms:
            yield from _conditions_in(part, parent if is_flat else inner, texts)


def _test_in(text: str, name: str) -> tuple[str, str]:
    for spelling in (quoted_name(name), f'"{name}"', f"'{name}'"):
        if text.startswith(spelling) and (found := _TEST.fullmatch(text, len(spelling))):
            return found[1].lower(), found[2]
    return "", ""


def change_of(name: str, changes: Sequence[FieldChange]) -> tuple[list[str], Sequence[str]]:
    """Return all names of a field, beginning with this one, and its default if a version lacks it.
    A field without an entry, such as a key of a map, is renamed with its nearest parent."""
    steps = name.split(".")
    candidates = [
        (path.split("."), change)
        for change in changes
        for path in change.names
        if path.startswith(steps[0])
    ]
    found = [
        (path, change)
        for path, change in candidates
        if len(path) <= len(steps)
        and all(own in (step, ANY_KEY) for own, step in zip(path, steps, strict=False))
    ]
    depth = max((len(path) for path, _ in found), default=0)
    names, default = [name], list[str]()
    for path, change in found:
        if len(path) == depth:
            keys = [step for own, step in zip(path, steps, strict=False) if own == ANY_KEY]
            names += (".".join([*with_keys(each, keys), *steps[depth:]]) for each in change.names)
            default += change.default if depth == len(steps) else ()
    return list(dict.fromkeys(names)), list(dict.fromkeys(default))


def with_keys(path: str, keys: Sequence[str]) -> list[str]:
    """Return the steps of a path, with these keys in place of ``ANY_KEY``."""
    remaining = iter(keys)
    return [next(remaining, step) if step == ANY_KEY else step for step in path.split(".")]


def cause_of(names: Sequence[str], default: Sequence[str]) -> str:
    """Describe the result of ``change_of``."""
    name, *others = map(quoted_name, names)
    causes = (
        [f"have the field {as_code(name)} under the name {listed_as_code(others, ' or ')}"]
        if others
        else []
    )
    if default:
        texts = ", ".join(map(quoted_value, default))
        causes.append(
            f"lack the field {as_code(name)}, and a search does not apply its default "
            f"{as_code(texts)}"
        )
    return ", or ".join(causes)


def _presence(names: Sequence[str]) -> str:
    """``field=*`` misses null, which does not stand for the default."""
    return f"({' OR '.join(f'{name}=* OR {name}=null' for name in map(quoted_name, names))})"


def _absence(names: Sequence[str]) -> str:
    parents = dict.fromkeys(name.rpartition(".")[0] for name in names)
    if "" in parents or "@key" in parents:
        return f"NOT {_presence(names)}"
    has_parent = " OR ".join(f"{quoted_name(parent)}=*" for parent in parents)
    return f"({has_parent}) AND NOT {_presence(names)}"
