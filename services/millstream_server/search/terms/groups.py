"""The groups in which a line is counted, and the query for the lines of a group.

``field=value`` also accepts other readings of a line, such as a value with the punctuation after
it, or a time in another notation. A count cannot list all of these, so it has a stricter term.
"""

from collections.abc import Callable, Sequence

from millstream_server.logs.derived_fields.fields import PATTERN, KeyField
from millstream_server.logs.fields.extraction.members import as_text
from millstream_server.logs.fields.extraction.names import KEY
from millstream_server.logs.fields.extraction.parsed_line import ParsedLine
from millstream_server.logs.fields.own_values.counted_texts import counted_text, is_json_number
from millstream_server.logs.fields.own_values.levels import usual_name
from millstream_server.logs.fields.own_values.line_field import LineField
from millstream_server.logs.fields.own_values.values import LineValues
from millstream_server.logs.fields.parsing.numbers import (
    unmarked,
    without_padding,
    without_zero_sign,
)
from millstream_server.logs.formats.level_names import rank_of, standard_name
from millstream_server.logs.formats.text import without_surrogates
from millstream_server.search.terms.values import (
    ABBREVIATION_LENGTH,
    EMPTY_TEXT,
    EXACT_MARK,
    abbreviated,
    as_written,
    digest,
    exact,
    has_other_notation,
    is_abbreviated,
    normalized,
    quoted_name,
    quoted_value,
    usual_spelling,
)

#: Returns the label for one of ``LineValues.nullable_texts``, before any abbreviation.
Labeller = Callable[[str | None], str]


def has_exact_values(field: LineField, line: ParsedLine) -> bool:
    """True if the letter case of a field's values matters in groups. A key is an identity."""
    return line.is_event or field.name == KEY or isinstance(field, KeyField)


def counted_label(text: str, is_exact: bool | None) -> str:
    """Return the label for an own text, before any abbreviation. ``is_exact`` is the result of
    ``has_exact_values``, or None to merge the spellings of every value."""
    if is_exact is None or (is_json_number(text) and has_other_notation(text)):
        return counted_text(text)
    is_marked = is_exact or has_other_notation(text) or text.startswith(EXACT_MARK)
    return exact(str(text)) if is_marked else str(text)


def event_label(text: str | None) -> str:
    """Like ``counted_label``, for an event. As in SQL, null is no value and differs from every
    text, and the number -0.0 is zero."""
    if not text:
        return "" if text is None else EMPTY_TEXT
    return counted_label(without_zero_sign(text) if is_json_number(text) else text, is_exact=True)


def labeller_for(field: LineField, line: ParsedLine, *, is_exact: bool) -> Labeller:
    """Return the rule for a field of a line. Without ``is_exact``, no label has the mark of
    ``exact``."""
    if is_exact and line.is_event:
        return event_label
    exactness = has_exact_values(field, line) if is_exact else None
    return lambda text: counted_label(as_text(text), exactness)


def labels_in(values: LineValues, labeller: Labeller) -> list[str]:
    """Return the distinct values under which a line counts. A missing field counts as empty."""
    texts = list(map(labeller, values.nullable_texts))
    if len(texts) <= 1:
        return [label_for(texts[0]) if texts else ""]
    return [label_for(text) for text in {digest(text): text for text in texts}.values()]


def condition_for(field: LineField, label: str, is_ambiguous: bool = False) -> str:
    """Return the term that finds the lines with a label. ``is_ambiguous`` is the result of
    ``may_find_others``."""
    if not label.startswith(EXACT_MARK) and unmarked(label) != label:
        label = without_padding(unmarked(label))
    text = as_written(label)
    # A group may have every letter case of its label, but ``@pattern===text`` finds only one.
    needs_digest = is_ambiguous or field.name == PATTERN or not text.isprintable()
    if needs_digest and not is_abbreviated(label):
        text = abbreviated(label)
    rank = rank_of(label) if field.is_level else None
    sign = "=" if rank is not None and standard_name(rank) == label else "==="
    return f"{quoted_name(field.name)}{sign}{quoted_value(text)}"


def group_condition(
    field: LineField, label: str, has_group: Callable[[str], bool], *, knows_all: bool
) -> str:
    """Return the term that finds exactly the lines of a count's group."""
    if label.startswith(EXACT_MARK) or usual_spelling(label) == label:
        is_ambiguous = may_find_others(field, label, has_group, knows_all=knows_all)
        return condition_for(field, label, is_ambiguous)
    # ``===7.0`` would miss the text 7 in the group of the JSON number 7.0.
    is_number = has_other_notation(label)
    return condition_for(field, usual_spelling(label) if is_number else name_for(label, has_group))


def spellings_condition(
    field: LineField, labels: Sequence[str], has_group: Callable[[str], bool], *, knows_all: bool
) -> str:
    """Return the term that finds the lines with some spellings of a value. A list of fields unites
    them, without knowing which of them have groups of their own. Only an event's text
    is listed apart, and the term must not find that."""
    twins = {exact(as_written(label)) for label in labels}.difference(labels)
    if any(twin.startswith(EXACT_MARK) and has_group(twin) for twin in twins):
        return condition_for(field, usual_spelling(labels[0]))
    terms = dict.fromkeys(
        condition_for(
            field,
            label,
            (without_padding(label) != label or not has_other_notation(label))
            and may_find_others(field, label, has_group, knows_all=knows_all),
        )
        for label in labels
    )
    return f"({' OR '.join(terms)})" if len(terms) > 1 else next(iter(terms))


def name_for(label: str, has_group: Callable[[str], bool]) -> str:
    """Return the name under which a result shows a group. The JSON number 2.10 is named as it was
    written, unless the text "2.10" has a group too. The same holds for Ann in logs and events.
    An event's empty text is named ``""``."""
    if label == EMPTY_TEXT:
        return '""'
    written = as_written(label)
    twin = exact(written)
    return usual_spelling(label) if twin != label and has_group(twin) else written


def may_find_others(
    field: LineField, label: str, has_group: Callable[[str], bool], *, knows_all: bool
) -> bool:
    """True if ``===`` may also find the lines of another group than that of a text: ``===1.50``
    finds the JSON number 1.5, and ``===Ann`` finds ann in a line that is not an event."""
    if label in ("", EMPTY_TEXT):
        return has_group("") and has_group(EMPTY_TEXT)
    text = as_written(label) if label.startswith(EXACT_MARK) else label
    if has_other_notation(text):
        numbers = {text, without_zero_sign(text)}
        return not knows_all or any(has_group(label_for(normalized(each))) for each in numbers)
    if field.is_level and digest(usual_name(text)) != digest(text) and has_group(usual_name(text)):
        return True  # An event has the level warn, and a log line has WARNING.
    return text != label and field.name != KEY and has_group(text)


def label_for(text: str) -> str:
    """Return a value, abbreviated if a response could not hold it."""
    fits = (
        len(text.removeprefix(EXACT_MARK)) <= ABBREVIATION_LENGTH
        and without_surrogates(text) == text
    )
    return text if fits else abbreviated(text)
