"""The texts of a field in many lines, for the values that no cell holds, such as a message.

Only the parser knows which of a line's places it reads. For example, in ``{"msg":"a","event":"b"}``
it reads just one alias of ``message``. So a *choice* lists places of which the parser reads at
least one. A line matches if a test accepts all its texts in some choice, and cannot match if the
test accepts none of its texts. Nearly every line has one text in a choice, and is thus decided.
"""

from collections.abc import Iterable, Iterator, Sequence
from functools import cached_property
from itertools import compress, repeat
from typing import NamedTuple

import numpy as np

from millstream_server.logs.columns.cells import IRREGULAR, Mask, MatchVerdict
from millstream_server.logs.columns.lists import (
    Objects,
    containing,
    identical_to,
    mask_of,
    objects_of,
)
from millstream_server.logs.columns.parsing.layers.groups import LayerGroup
from millstream_server.logs.columns.parsing.members.flat import MISSING
from millstream_server.logs.columns.parsing.members.places import Place
from millstream_server.logs.columns.parsing.parsed_lines import ParsedLines, is_json
from millstream_server.logs.columns.table import Cells, Integers
from millstream_server.logs.columns.text_column import accepted_texts
from millstream_server.logs.columns.text_tests import TextTest
from millstream_server.logs.columns.texts import visible_texts
from millstream_server.logs.line.fields import LineField
from millstream_server.logs.line.formats.json_object import JsonNumber
from millstream_server.logs.line.formats.stack_traces import STACK_KEY, stack_trace_in
from millstream_server.logs.line.layers import JSON, MESSAGE

_EXCEPTION = "exception"
_MESSAGE_FIELD = LineField(MESSAGE)
_SCALARS = frozenset((str, int, JsonNumber))
# The inputs that stand for JSON's constants.
_CONSTANTS: dict[object, str] = {None: "null", (True,): "true", (False,): "false"}


class RowTexts(NamedTuple):
    """At most one text for each of some rows."""

    rows: Integers
    #: None stands for a value that only the parser can read, such as an array.
    texts: Objects

    def only(self, is_kept: Mask) -> "RowTexts":
        """Return some of the texts."""
        return RowTexts(self.rows[is_kept], self.texts[is_kept])


class _Choice(NamedTuple):
    places: Sequence[RowTexts]
    #: The rows in which the parser certainly reads one of the places.
    is_read: "Mask | bool"


class LineMessages:
    """``ParsedLine.messages`` of each line, and the stack traces in them."""

    def __init__(self, lines: ParsedLines) -> None:
        self._lines = lines
        layers = lines.layers
        is_text = ~layers.is_unsure
        self._has_own_fields = np.zeros(len(lines), bool)
        for group in filter(is_json, layers.depths[0] if layers.depths else ()):
            is_text[group.rows] = False
            self._has_own_fields[group.rows] = group.format is JSON
        #: The outermost texts come first.
        self.places = [RowTexts(np.flatnonzero(is_text), layers.texts[is_text])]
        for groups in layers.depths:
            rows = np.concatenate([group.rows for group in groups])
            inner = RowTexts(rows, np.concatenate([group.inner for group in groups]))
            inner = inner.only(~identical_to(inner.texts, None))
            self.places.append(RowTexts(inner.rows, visible_texts(inner.texts)[0]))

    @cached_property
    def wraps_object(self) -> list[Mask]:
        """For each depth, the lines whose inner text is one of ``wrapped_objects``."""
        depths = self._lines.layers.depths
        masks = [np.zeros(len(self._lines), bool) for _ in depths]
        for mask, groups in zip(masks, depths[1:], strict=False):
            for group in filter(is_json, groups):
                mask[group.rows] = ~identical_to(group.inner, None)
        return masks

    @cached_property
    def innermost(self) -> RowTexts:
        """The first of ``messages``, for the lines that have any."""
        texts: Objects = np.full(len(self._lines), None, object)
        for place in self.places:
            texts[place.rows] = place.texts
        return RowTexts(np.arange(len(texts)), texts).only(~identical_to(texts, None))

    @cached_property
    def traces(self) -> RowTexts:
        """The stack trace in the innermost message."""
        rows, texts = self.innermost.only(containing(self.innermost.texts.tolist(), "\n"))
        traces = RowTexts(rows, objects_of(map(stack_trace_in, texts), len(rows)))
        return traces.only(mask_of(traces.texts))

    @cached_property
    def before_traces(self) -> RowTexts:
        """The first part of ``message_and_trace``."""
        rows, traces = self.traces
        wholes = self.innermost.texts[self.innermost.rows.searchsorted(rows)]
        parts = objects_of(map(str.rstrip, map(str.removesuffix, wholes, traces)), len(rows))
        is_divided = containing(self._lines.free_texts[rows].tolist(), "\n")
        return RowTexts(rows, parts).only(is_divided & mask_of(parts) & ~self._has_own_fields[rows])

    @cached_property
    def shown(self) -> RowTexts:
        """The message under which a line is counted, for the lines that have any."""
        rows, texts = self.innermost
        texts = texts.copy()
        texts[rows.searchsorted(self.before_traces.rows)] = self.before_traces.texts
        return RowTexts(rows, texts)


def counted_messages(lines: ParsedLines) -> Cells:
    """Return ``counted_cell`` of the message for each line."""
    shown = LineMessages(lines).shown
    texts = np.full(len(lines), None, object)
    texts[shown.rows] = shown.texts
    texts[lines.layers.is_unsure] = IRREGULAR
    cells = Cells.of(texts.tolist())
    # An object without a text as its message may still have a member or a header of that name.
    others = np.flatnonzero(identical_to(texts, None))
    if not len(others):
        return cells
    objects = lines if len(others) == len(lines) else ParsedLines(lines.raw.take(others))
    return cells.replaced(others, objects.counted_cells(MESSAGE))


def verdict_on_texts(
    lines: ParsedLines, field: LineField, test: TextTest, *, wanted: Mask, has_value: Mask
) -> MatchVerdict:
    """Return the wanted lines in which a test accepts one of the field's texts, apart from those in
    keys and headers. ``has_value`` has lines that are known to have such a text."""
    certain = np.zeros(len(lines), bool)
    possible = lines.layers.is_unsure | ~wanted
    is_open = ~possible
    for places, is_read in _choices(lines, field, has_value):
        has_accepted = np.zeros(len(lines), bool)
        has_other = np.zeros(len(lines), bool)
        for place in places:
            own = place.only(is_open[place.rows])
            found = _verdict_on_place(own.texts, test)
            has_accepted[own.rows[found.certain]] = True
            has_other[own.rows[~found.certain]] = True
            possible[own.rows[found.possible]] = True
        certain |= has_accepted & ~has_other & is_read
        is_open &= ~certain
        if not is_open.any():
            break
    return MatchVerdict(certain, possible)


def _verdict_on_place(texts: Objects, test: TextTest) -> MatchVerdict:
    possible = identical_to(texts, None).copy()
    certain = np.zeros(len(texts), bool)
    known = texts[~possible].tolist()
    certain[~possible] = accepted_texts(test, known)
    # The parser may also read a text without its final line break.
    has_break = np.zeros(len(texts), bool)
    has_break[~possible] = mask_of(map(str.endswith, known, repeat("\n")))
    stripped = list(map(str.rstrip, texts[has_break], repeat("\r\n")))
    possible[has_break] = accepted_texts(test, stripped)
    return MatchVerdict(certain, possible | certain)


def _choices(lines: ParsedLines, field: LineField, has_value: Mask) -> Iterator[_Choice]:
    """Yield the cheapest choices first. Together, they have every text of the field."""
    if field.name == MESSAGE:
        yield from _message_choices(lines)
        return
    places = []
    for groups in lines.layers.depths:
        for group in groups:
            own = list(_layer_texts(group, field))
            places += own
            # The parser may skip a layer if the line does not spell the name.
            yield _Choice(own, is_read=group.spells_names)
    if field.name == _EXCEPTION:
        has_no_member = np.ones(len(lines), bool)
        for place in places:
            has_no_member[place.rows] = False
        yield _Choice([LineMessages(lines).traces], has_no_member)
    pairs = _present(map(_texts_at, lines.pairs.places(field.names)))
    yield _Choice([*places, *pairs] if has_value.any() else pairs, has_value)


def _message_choices(lines: ParsedLines) -> Iterator[_Choice]:
    messages = LineMessages(lines)
    whole, *inner_places = messages.places
    for inner, wraps_object in zip(inner_places[::-1], messages.wraps_object[::-1], strict=True):
        yield _Choice([inner.only(~wraps_object[inner.rows])], is_read=True)
    yield _Choice([whole], is_read=True)
    yield _Choice([messages.before_traces], is_read=True)
    for groups, wraps_object in zip(lines.layers.depths, messages.wraps_object, strict=True):
        for group in groups:
            objects = np.full(len(lines), MISSING, object)
            wrapping = group.only(wraps_object[group.rows])
            objects[wrapping.rows] = wrapping.inner
            members = _layer_texts(group, _MESSAGE_FIELD)
            others = [place.only(place.texts != objects[place.rows]) for place in members]
            # The member that the parser reads may be the omitted object.
            yield _Choice(others, is_read=~wraps_object & group.spells_names)
    yield _Choice(_present(map(_texts_at, lines.pairs.places(_MESSAGE_FIELD.names))), is_read=False)


def _layer_texts(group: LayerGroup, field: LineField) -> Iterator[RowTexts]:
    for name in field.names:
        inputs = (
            Place(group.rows, each, group.indexes) for _, each in group.members.places([name])
        )
        for rows, texts in _present(map(_texts_at, inputs)):
            if name == STACK_KEY != field.name:  # This alias counts only for a stack trace.
                texts[~mask_of(map(stack_trace_in, map(str, texts)))] = None
            yield RowTexts(rows, texts)


def _present(places: Iterable[RowTexts]) -> list[RowTexts]:
    return [place for place in places if len(place.rows)]


def _texts_at(place: Place) -> RowTexts:
    inputs = objects_of(place.inputs, len(place.inputs))
    if place.indexes is not None:
        inputs = inputs[place.indexes]
    is_present = ~identical_to(inputs, MISSING)
    inputs = inputs[is_present]
    is_scalar = mask_of(map(_SCALARS.__contains__, map(type, inputs)))
    texts = objects_of(map(_CONSTANTS.get, compress(inputs, ~is_scalar)), int((~is_scalar).sum()))
    inputs[~is_scalar] = texts
    inputs[is_scalar] = objects_of(map(str, inputs[is_scalar]), int(is_scalar.sum()))
    return RowTexts(place.rows[is_present], inputs)
