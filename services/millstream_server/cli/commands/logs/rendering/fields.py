"""Shows a list of fields as a table, or as JSON objects."""

from collections.abc import Iterator, Sequence

from millstream import FieldList, FieldSummary, FieldValue
from millstream.shared.wording import counted, similar
from millstream_server.cli.commands.logs.rendering.terminal_text import (
    BOLD,
    CYAN,
    DIM,
    PLAIN,
    Fragment,
    clipped,
    padded,
    total_width,
    width_of,
)
from millstream_server.runtime.text.code_spans import as_code, listed_as_code
from millstream_server.runtime.text.control_characters import visible

_GAP = "  "
_MEMBERS_MAX = 8
_NAME_WIDTH_MAX = 32
_VALUE_WIDTH_MIN = 12
_VALUE_WIDTH_MAX = 48


def field_objects(found: FieldList) -> Iterator[dict[str, object]]:
    """Yield a JSON object for each field. Errors appear only if a figure is not exact."""
    for field in found:
        values = [
            {"value": value.value, "count": value.count, "condition": value.condition}
            | _unless_zero(countError=value.count_error)
            for value in field.values
        ]
        yield {
            "field": field.name,
            "types": field.types,
            "lines": field.lines,
            "coverage": field.coverage,
            **_unless_zero(
                distinctValues=0 if field.count_error else field.distinct_values,
                distinctValuesAtLeast=field.distinct_values if field.count_error else 0,
                linesError=field.lines_error,
                countError=field.count_error,
                omittedFieldLines=found.omitted_field_lines,
            ),
            "values": values,
        }


def overview(found: FieldList, width: int) -> Iterator[list[Fragment]]:
    """Yield a row for each field, with as many values as fit. Fields that are the same in every
    line come last."""
    fields = sorted(found, key=lambda field: field.distinct_values == field.coverage == 1)
    has_values = any(field.values for field in found)
    titles = ["field", "type", "coverage", "values"][: 4 if has_values else 3]
    table = [
        [visible(field.query_name), ",".join(field.types), _coverage(field), _distinct(field)]
        for field in fields
    ]
    widths = [max(map(width_of, column)) for column in zip(titles, *table, strict=False)]
    widths[0] = min(widths[0], max(_NAME_WIDTH_MAX, width // 3))

    def cells(texts: Sequence[str]) -> list[str]:
        # A name is never shortened, because a query needs all of it.
        return [
            padded(text, max(width, width_of(text)), right=column > 1) + _GAP
            for column, (text, width) in enumerate(zip(texts, widths, strict=False))
        ]

    yield [Fragment("".join(cells(titles)) + "most frequent" * has_values, BOLD)]
    for field, texts in zip(fields, table, strict=True):
        row = list(map(Fragment, cells(texts), (CYAN, DIM, PLAIN, PLAIN)))
        yield [*row, *_values_within(field.values, width - total_width(row))]


def value_rows(found: FieldList) -> Iterator[list[Fragment]]:
    """Yield a heading for each field, and a row with the condition for each of its values."""
    count_width = max((len(_range(value)) for field in found for value in field.values), default=0)
    for index, field in enumerate(found):
        if index:
            yield []
        lines = _at_least(field.lines_error) + counted(field.lines, "line")
        facts = f"{','.join(field.types)}, in {lines} ({_coverage(field)})"
        if field.distinct_values:
            facts += f", {_at_least(field.count_error)}{counted(field.distinct_values, 'value')}"
        yield [Fragment(visible(field.query_name), BOLD), Fragment(_GAP + facts, DIM)]
        for value in field.values:
            yield [
                Fragment(f"{_GAP}{_range(value):>{count_width}}"),
                Fragment(f"{_GAP}{_percent(value.count / found.total_lines):>4}{_GAP}", DIM),
                Fragment(visible(value.condition)),
            ]


def footnote(found: FieldList) -> str:
    """Return the totals, and the error of the counts that are not exact."""
    text = f"{counted(len(found), 'field')} in {counted(found.total_lines, 'line')}."
    if error := max(field.count_error for field in found):
        text += (
            " Fields with ≥ may have far more values, and the count of each value may be up to "
            f"{error:,} too low. To estimate their number, use search --stats 'distinct(FIELD)'."
        )
    return text


def missing_names(found: FieldList, names: Sequence[str]) -> list[str]:
    """Return the requested names that the matching lines lack, if any lines match."""
    listed = {field.name for field in found}
    return [name for name in names if found.total_lines and name not in listed]


def omissions(found: FieldList, missing: Sequence[str], known: Sequence[str]) -> Iterator[str]:
    """Yield a warning for the fields that a reader would expect in the list."""
    if found.omitted_field_lines:
        yield (
            "some fields are not listed, because there are more than 1,000, or their names are "
            "too long or unprintable; each is in at most "
            + counted(found.omitted_field_lines, "line")
        )
    for name in missing:
        if members := [other for other in known if other.startswith(f"{name}.")]:
            examples = ",".join(members[:_MEMBERS_MAX])
            yield f"{as_code(name)} is an object; name its fields, such as {as_code(examples)}"
        else:
            near = listed_as_code(similar(name, known, 3), " or ")
            advice = f"; did you mean {near}?" if near else ""
            yield f"no matching line has the field {as_code(name)}{advice}"


def _values_within(values: Sequence[FieldValue], width: int) -> Iterator[Fragment]:
    for index, value in enumerate(values):
        count = f" ({_at_least(value.count_error)}{value.count:,})"
        text = clipped(visible(value.value) or '""', _VALUE_WIDTH_MAX)
        text = _GAP + text if index else clipped(text, max(_VALUE_WIDTH_MIN, width - len(count)))
        if (width := width - width_of(text + count)) < 0 and index:
            return
        yield from (Fragment(text), Fragment(count, DIM))


def _range(value: FieldValue) -> str:
    highest = f" to {value.count + value.count_error:,}" if value.count_error else ""
    return f"{value.count:,}{highest}"


def _distinct(field: FieldSummary) -> str:
    return f"{_at_least(field.count_error)}{field.distinct_values:,}"


def _coverage(field: FieldSummary) -> str:
    text = _percent(field.coverage)
    return _at_least(field.lines_error) + text if text[0].isdigit() else text


def _percent(share: float) -> str:
    """Round a share, but never to none or all."""
    return "<1%" if 0 < share < 0.01 else ">99%" if 0.99 < share < 1 else f"{share:.0%}"


def _at_least(error: int) -> str:
    return "≥" if error else ""


def _unless_zero(**numbers: int) -> dict[str, int]:
    return {name: number for name, number in numbers.items() if number}
