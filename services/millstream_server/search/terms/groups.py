"""The groups in which a line is counted, and the query for the lines of a group.

``field=value`` also accepts other readings of a line, such as a value with the punctuation after
it, or a time in another notation. A count cannot list all of these, so it has a stricter term.
"""

from collections.abc import Callable

from millstream_server.logs.derived_fields.fields import PATTERN
from millstream_server.logs.fields.counted_texts import counted_texts
from millstream_server.logs.fields.line_field import LineField
from millstream_server.logs.fields.numbers import unmarked, without_padding
from millstream_server.logs.fields.parsed_line import ParsedLine
from millstream_server.logs.formats.level_names import rank_of
from millstream_server.logs.formats.text import without_surrogates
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
    if unmarked(label) != label:
        label = without_padding(unmarked(label))
    # A group has every letter case of its label, but ``@pattern===text`` finds only one.
    if (is_ambiguous or field.name == PATTERN) and not is_abbreviated(label):
        label = abbreviated(label)
    sign = "=" if field.is_level and rank_of(label) is not None else "==="
    return f"{quoted_name(field.name)}{sign}{quoted_value(label)}"


def name_for(label: str, has_group: Callable[[str], bool]) -> str:
    """Return the name under which a result shows a group. The JSON number 2.10 is named as it was
    written, unless the text "2.10" has a group too."""
    written = unmarked(label)
    return without_padding(written) if written != label and has_group(written) else written


def may_find_numbers(label: str, has_group: Callable[[str], bool] | None) -> bool:
    """True if ``===`` may also find the JSON numbers in another group, as ``===1.50`` does in the
    group 1.5. ``has_group`` is None unless all groups are known."""
    plain = without_padding(label)
    return plain != label and (has_group is None or has_group(label_for(plain)))


def label_for(text: str) -> str:
    """Return a value, abbreviated if a response could not hold it."""
    fits = len(text) <= ABBREVIATION_LENGTH and without_surrogates(text) == text
    return text if fits else abbreviated(text)
