"""The groups in which a line is counted, and the query for the lines of a group.

``field=value`` also accepts other readings of a line, such as a value with the punctuation after
it, or a time in another notation. A count cannot list all of these, so it has a stricter term.
"""

from collections.abc import Container

from millstream_server.logs.fields.counted_texts import counted_texts
from millstream_server.logs.fields.line_field import LineField
from millstream_server.logs.fields.numbers import without_padding
from millstream_server.logs.fields.parsed_line import ParsedLine
from millstream_server.logs.formats.level_names import rank_of
from millstream_server.logs.formats.text import without_surrogates
from millstream_server.search.derived_fields.fields import PATTERN
from millstream_server.search.terms.values import (
    ABBREVIATION_LENGTH,
    abbreviated,
    digest,
    is_abbreviated,
    quoted_name,
    quoted_value,
)


def labels_of(field: LineField, line: ParsedLine) -> list[str]:
    """Return the distinct values under which a line counts. A missing field counts as empty."""
    texts = counted_texts(field.read(line))
    if len(texts) <= 1:
        return [label_for(texts[0]) if texts else ""]
    return [label_for(text) for text in {digest(text): text for text in texts}.values()]


def condition_for(field: LineField, label: str, is_ambiguous: bool = False) -> str:
    """Return the term that finds exactly the lines that count under a label. ``is_ambiguous`` is
    the result of ``may_find_numbers``."""
    # A group has every letter case of its label, but ``@pattern===text`` finds only one.
    if (is_ambiguous or field.name == PATTERN) and not is_abbreviated(label):
        label = abbreviated(label)
    sign = "=" if field.is_level and rank_of(label) is not None else "==="
    return f"{quoted_name(field.name)}{sign}{quoted_value(label)}"


def may_find_numbers(label: str, labels: Container[str] | None) -> bool:
    """True if ``===`` may also find the JSON numbers in another group, as ``===1.50`` does in the
    group 1.5. ``labels`` are those of all groups, if they are known."""
    plain = without_padding(label)
    return plain != label and (labels is None or label_for(plain) in labels)


def label_for(text: str) -> str:
    """Return a value, abbreviated if a response could not hold it."""
    fits = len(text) <= ABBREVIATION_LENGTH and without_surrogates(text) == text
    return text if fits else abbreviated(text)
