"""Compares two tables of formats, and describes the lines that they may parse differently. No I/O.

Suppose that ``loglevel`` becomes an alias of ``level``, and the format of Celery is removed. One
change then has the word ``loglevel``. Another has Celery's pattern, and the parts of its literal as
words. A line to which neither change applies has the same fields, level and time in both tables.

The parser takes the same steps with both tables until it reaches a difference. So it suffices to
test the patterns on the texts that the parser examines with either of the tables.
"""

import re
from collections.abc import Collection, Hashable, Iterable, Iterator, Sequence
from difflib import SequenceMatcher
from functools import lru_cache
from typing import NamedTuple

from msgspec import ValidationError
from msgspec.structs import replace

from millstream_server.logs.formats.rows import PATTERN_FLAGS, fields_of_groups
from millstream_server.sealing.format_changes.definition import (
    TableDefinition,
    TextDefinition,
    current_table,
)
from millstream_server.sealing.format_changes.recording import recorded_table

# JSON encoders escape the other characters.
_PLAIN = re.compile(r"[ !#-%(-.0-;?-\[\]-~]+")
# In a literal, 0 stands for any digit. The parser itself puts brackets around a wrapper's time.
# A space may be a no-break space.
_NOT_SPELLED = re.compile(r"[0\[\] ]")


class Word(NamedTuple):
    """Lower-case ASCII text in a line's value or headers, in any letter case and after decoding."""

    text: str
    #: The text is a whole key of a JSON object.
    is_key: bool = False


class TableChange(NamedTuple):
    """One difference. It applies only to the lines that have all of its words."""

    words: tuple[Word, ...] = ()
    #: For a text format. One pattern applies to the texts that it matches. An old and a new pattern
    #: apply to the texts that they divide differently.
    patterns: tuple[re.Pattern[str], ...] = ()


@lru_cache(maxsize=64)
def changes_since(recording: bytes) -> Sequence[TableChange]:
    """Return the differences between a recorded table and the one that the parser uses."""
    try:
        return changes_between(recorded_table(recording), current_table())
    except ValidationError, re.error:  # A later release has recorded the table.
        return [TableChange()]


def changes_between(old: TableDefinition, new: TableDefinition) -> list[TableChange]:
    """Return the differences between two tables."""
    if old == new:
        return []
    return list(dict.fromkeys([*_text_changes(old, new), *_word_changes(old, new)]))


def _text_changes(old: TableDefinition, new: TableDefinition) -> Iterator[TableChange]:
    old_rows = {row.name: row for row in old.text_formats}
    new_rows = {row.name: row for row in new.text_formats}
    moved = set(_differing(list(old_rows), list(new_rows)))
    for name in old_rows | new_rows:
        if name in moved:
            yield from (_any_match(rows[name]) for rows in (old_rows, new_rows) if name in rows)
            continue
        before = old_rows[name]
        after = new_rows[name]
        if before.quotes_request != after.quotes_request:
            yield from _matches_with_pairs(after)
            before = replace(before, quotes_request=after.quotes_request)
        if _essence(before, old) != _essence(after, new):
            yield from _alterations(before, after)


def _essence(row: TextDefinition, table: TableDefinition) -> TextDefinition:
    """Omit the list of level names from a pattern. A changed name is a change of its own, which
    applies to far fewer lines."""
    level_names = "|".join(level.name for level in table.level_names).upper()
    return replace(row, pattern=row.pattern.replace(level_names, "\0"), literal="")


def _alterations(old: TextDefinition, new: TextDefinition) -> Iterator[TableChange]:
    before = _any_match(old)
    after = _any_match(new)
    has_same_groups = before.patterns[0].groupindex == after.patterns[0].groupindex
    if has_same_groups and replace(old, pattern=new.pattern, literal=new.literal) == new:
        shared_words = tuple(word for word in before.words if word in after.words)
        yield TableChange(shared_words, before.patterns + after.patterns)
    else:
        yield before
        yield after


def _any_match(row: TextDefinition) -> TableChange:
    parts = _NOT_SPELLED.split(row.literal)
    return TableChange(_words(parts), (re.compile(row.pattern, PATTERN_FLAGS),))


def _matches_with_pairs(row: TextDefinition) -> Iterator[TableChange]:
    """Describe the lines of a format in which ``parse_pairs`` may find something: those with an
    equals sign, which JSON may escape, and those whose text ends with an object."""
    words, patterns = _any_match(row)
    for sign in ("=", "u003d"):
        yield TableChange((*words, Word(sign)), patterns)
    with_object = _any_match(replace(row, pattern=rf"(?=.*\}})(?:{row.pattern})"))
    yield TableChange((*words, Word("}")), with_object.patterns)


def _word_changes(old: TableDefinition, new: TableDefinition) -> Iterator[TableChange]:
    for keyed in _differing(old.keyed_formats, new.keyed_formats):
        yield TableChange(_words(keyed.keys, are_keys=True))
    for access in _differing(old.access_formats, new.access_formats):
        for key in access.markers + access.request_keys:
            yield TableChange(_words((key, access.status_key), are_keys=True))
    for level in _differing(old.level_names, new.level_names):
        yield TableChange(_words([level.name]))
    implied = _group_fields(old) | _group_fields(new) | _renamed_fields(old) | _renamed_fields(new)
    for names in _changed_names(old, new):
        yield TableChange(_words(_spelled_parts(names, implied)))


def _changed_names(old: TableDefinition, new: TableDefinition) -> Iterator[Sequence[str]]:
    """Yield the names and numbers that a line must have, for each other change."""
    # The parser searches more layers for a field if some text format has it.
    toggled = _group_fields(old) ^ _group_fields(new)
    renamed = _renamed_fields(old) | _renamed_fields(new)
    for field in sorted(toggled):
        yield from ([name] for name in (field, *new.aliases.get(field, ())) if name in renamed)
    for field in sorted({*old.aliases, *new.aliases}):
        aliases = _differing(old.aliases.get(field, ()), new.aliases.get(field, ()))
        yield from ([alias] for alias in aliases)
    for level in _differing(old.level_numbers, new.level_numbers):
        yield level.key, level.number
    for default in _differing(old.default_levels, new.default_levels):
        yield default.keys


def _spelled_parts(names: Iterable[str], implied: Collection[str]) -> Iterator[str]:
    """Yield the texts that a line with these names contains. A format may imply a name, and a dot
    may stand for a nested object."""
    for name in names:
        last_part = name.rpartition(".")[2]
        if name not in implied and last_part not in implied:
            yield last_part


def _group_fields(table: TableDefinition) -> set[str]:
    names = {name for row in table.text_formats for name in fields_of_groups(row.pattern).values()}
    return names | {row.decoded.name for row in table.text_formats if row.decoded}


def _renamed_fields(table: TableDefinition) -> set[str]:
    return {name for row in table.keyed_formats for name, path in row.lifted if name != path[-1]}


def _words(texts: Iterable[str], *, are_keys: bool = False) -> tuple[Word, ...]:
    """Omit the texts that a line may escape, which makes a change apply to more lines."""
    return tuple(Word(text.lower(), are_keys) for text in texts if _PLAIN.fullmatch(text))


def _differing[Item: Hashable](old: Sequence[Item], new: Sequence[Item]) -> list[Item]:
    """Return the items that were added, removed or moved. The others have kept their order."""
    items: list[Item] = []
    edits = SequenceMatcher(None, old, new, autojunk=False).get_opcodes()
    for kind, old_start, old_end, new_start, new_end in edits:
        if kind != "equal":
            items += old[old_start:old_end]
            items += new[new_start:new_end]
    return items
