"""Finds ``shown_parts`` for many lines.

Most lines show all their layers, and have neither an exception nor a reason. For the others, the
rules of precedence exist only in the parser, so this module asks it about one line of each
*structure*. Lines have the same structure if they have the same formats, the same inputs for the
level of each layer, and the same kinds of value wherever an exception or a reason may be.

For example, ``{"msg":"failed","err":"no stock"}`` and ``{"msg":"gave up","err":"timeout"}`` have
one structure. The parser shows that the first line's reason is its member ``err``, and the second
line gets its own member.
"""

from collections import defaultdict
from collections.abc import Iterator, Sequence
from functools import partial
from itertools import chain, repeat

import numpy as np

from millstream_server.logs.columns.cells import Booleans
from millstream_server.logs.columns.lists import (
    Objects,
    are_texts,
    booleans_of,
    containing,
    identical_to,
    numbered,
    objects_of,
)
from millstream_server.logs.columns.table import Integers, group_rows
from millstream_server.logs.columns.texts import visible_texts
from millstream_server.logs.fields.bulk.extraction.occurrences import level_keys
from millstream_server.logs.fields.bulk.layers.chains import LayerChains
from millstream_server.logs.fields.bulk.layers.groups import LayerGroup, is_json, rows_in
from millstream_server.logs.fields.bulk.members.flat import MISSING
from millstream_server.logs.fields.bulk.members.lookup import may_have_keys
from millstream_server.logs.fields.bulk.model.raw_lines import RawLines
from millstream_server.logs.fields.core_fields import EXCEPTION
from millstream_server.logs.fields.extraction.locations import Position
from millstream_server.logs.formats.stack_traces import stack_trace_in
from millstream_server.logs.patterns.bulk.outlines import outlines_of
from millstream_server.logs.patterns.signatures import REASON_SEPARATOR, REASONS, shown_parts

_DETAIL_NAMES = [name for field in (EXCEPTION, *REASONS) for name in field.names]
_DETAIL_KEYS = {key for field in (EXCEPTION, *REASONS) for key in field.keys}
_UNUSUAL_PARTS = ("\n", "\r", "\x1b", "#033", "\ufeff")


class ShownColumns:
    """The fields of ``ShownParts``, each with an element for each line."""

    def __init__(self, lines: RawLines, chains: LayerChains) -> None:
        self._lines = lines
        self._chains = chains
        self._layer_counts = np.zeros(len(lines), np.intp)
        for groups in chains.depths:
            self._layer_counts[rows_in(groups)] += 1
        self.exceptions: Objects = np.full(len(lines), "", object)
        self.reasons: Objects = np.full(len(lines), "", object)
        self.statements: Objects = np.full(len(lines), "", object)
        self.has_body: Booleans = np.zeros(len(lines), bool)
        #: The lines whose message may have a stack trace.
        self.may_have_trace: Booleans = np.zeros(len(lines), bool)
        self._needs_parser = chains.is_unsure.copy()
        detailed = self._ask_by_structure()
        self.messages = self._read_messages()
        self._add_reasons(detailed[~self.has_body[detailed]])
        for row in np.flatnonzero(self._needs_parser).tolist():
            self._ask(row)

    def _ask(self, row: int) -> None:
        parts = shown_parts(self._lines.line(row))
        self.messages[row] = parts.message
        self.exceptions[row] = parts.exception
        self.reasons[row] = parts.reason
        self.statements[row] = parts.statement
        self.has_body[row] = parts.body is not None
        self.may_have_trace[row] = True

    def _ask_by_structure(self) -> Integers:
        """Set the layer counts, exceptions and reasons of the lines for which they are not
        obvious, and return those rows."""
        lines = self._lines
        chains = self._chains
        may_hide_layers = self._may_hide_layers()
        details = list(_detail_inputs(lines, chains))
        has_details = [~identical_to(inputs, MISSING) for inputs in details]
        is_asked = np.any([may_hide_layers, *has_details], axis=0)
        rows = np.flatnonzero(is_asked & ~self._needs_parser)
        if not len(rows):
            return rows
        details = [inputs[rows] for inputs in details]
        # The first of these places stands for a part that a line lacks.
        texts = np.full((len(details) + 1, len(rows)), "", object)
        for place, inputs in enumerate(details, 1):
            texts[place] = np.where(are_texts(inputs), inputs, "")
        keys = [
            *(column[rows] for column in _layer_keys(chains, may_hide_layers)),
            *map(_kinds, details),
            *_equalities(texts),
        ]
        structures, examples = group_rows(len(rows), keys)
        layer_counts = np.zeros(len(examples), np.intp)
        exception_places = np.zeros(len(examples), np.intp)
        reason_places = np.zeros(len(examples), np.intp)
        needs_parser = np.zeros(len(examples), bool)
        for structure, example in enumerate(examples.tolist()):
            parts = shown_parts(lines.line(rows.item(example)))
            own_texts = texts[:, example].tolist()
            layer_counts[structure] = parts.layer_count
            has_all_layers = parts.layer_count <= self._layer_counts[rows[example]]
            if has_all_layers and parts.exception in own_texts and parts.reason in own_texts:
                exception_places[structure] = own_texts.index(parts.exception)
                reason_places[structure] = own_texts.index(parts.reason)
            else:  # The text is within an array, or a colour code has hidden a layer.
                needs_parser[structure] = True
        self._needs_parser[rows] = needs_parser[structures]
        indexes = np.arange(len(rows))
        self._layer_counts[rows] = np.minimum(self._layer_counts[rows], layer_counts[structures])
        self.exceptions[rows] = texts[exception_places[structures], indexes]
        self.reasons[rows] = texts[reason_places[structures], indexes]
        return rows

    def _may_hide_layers(self) -> Booleans:
        """Return the lines with a layer within a program's own message."""
        rows = np.zeros(len(self._lines), bool)
        for layer_count, groups in enumerate(self._chains.depths, 1):
            own = rows_in([group for group in groups if not group.format.is_wrapper])
            rows[own] |= self._layer_counts[own] > layer_count
        return rows

    def _read_messages(self) -> Objects:
        """Return the messages, and set the statements to them or else to the outlines."""
        inner = self._chains.texts.copy()
        for layer_count, groups in enumerate(self._chains.depths, 1):
            for group in groups:
                last = group.only(self._layer_counts[group.rows] == layer_count)
                inner[last.rows] = last.inner
                if is_json(last):  # A layer of any other format has a message.
                    bodies = last.only(identical_to(last.inner, None))
                    inner[bodies.rows] = ""
                    self._add_outlines(bodies)
        unusual = np.flatnonzero(_are_unusual(inner.tolist()))
        self.may_have_trace[unusual] = True
        inner[unusual], is_coloured = visible_texts(inner[unusual])
        self._needs_parser[unusual[is_coloured]] = True
        self.statements = np.where(self.has_body, self.statements, inner)
        return inner

    def _add_outlines(self, bodies: LayerGroup) -> None:
        if len(bodies.rows):
            self.has_body[bodies.rows] = True
            self.statements[bodies.rows] = outlines_of(bodies)

    def _add_reasons(self, rows: Integers) -> None:
        divided = map(str.partition, self.exceptions[rows], repeat("\n"))
        headings = objects_of(map(next, map(iter, divided)), len(rows))
        reasons = np.where(booleans_of(self.reasons[rows]), self.reasons[rows], headings)
        parts = map(filter, repeat(None), zip(self.messages[rows], reasons, strict=True))
        self.statements[rows] = objects_of(map(REASON_SEPARATOR.join, parts), len(rows))


def _detail_inputs(lines: RawLines, chains: LayerChains) -> Iterator[Objects]:
    """Yield the input of each line at each place that may have an exception or a reason."""
    columns: dict[object, Objects] = defaultdict(partial(_missing, len(lines)))
    for depth, groups in enumerate(chains.depths):
        for group in groups:
            if not may_have_keys(group.members, _DETAIL_KEYS):
                continue
            # Groups share these columns, because the group is a part of the structure.
            found = chain.from_iterable(map(group.columns_named, _DETAIL_NAMES))
            for number, (_, position, owners, values) in enumerate(found):
                inputs = values.objects()
                inputs[~are_texts(inputs)] = None
                if position is not Position.FIRST:  # Such a line equals no other.
                    inputs = objects_of(iter(object, None), len(values))
                columns[depth, number][group.rows[owners]] = inputs
    yield from columns.values()
    headers = lines.headers
    for _, sets, stored in headers.distinct.named(EXCEPTION.header_names):
        texts = _missing(len(headers.distinct))
        texts[sets] = [
            MISSING if value is None else value.decode("utf-8", "replace") for value in stored
        ]
        yield texts[headers.codes]


def _missing(count: int) -> Objects:
    return objects_of(repeat(MISSING), count)


def _equalities(texts: Objects) -> Iterator[Integers]:
    """Yield for each place the first place at which each line has the same text."""
    codes, _ = numbered(texts.flat, texts.size)
    codes = codes.reshape(texts.shape)
    for place in range(1, len(codes)):
        yield (codes[: place + 1] == codes[place]).argmax(axis=0)


def _kinds(inputs: Objects) -> Integers:
    """Return equal numbers for the inputs among which the parser chooses in the same way."""
    kinds = inputs.copy()
    is_text = are_texts(inputs)
    kinds[is_text] = np.where(booleans_of(inputs[is_text]), "text", "empty")
    multiline = np.flatnonzero(is_text)[containing(inputs[is_text].tolist(), "\n")]
    kinds[multiline[booleans_of(map(stack_trace_in, inputs[multiline]))]] = "stack trace"
    codes, _ = numbered(kinds, len(kinds))
    return codes


def _layer_keys(chains: LayerChains, may_hide_layers: Booleans) -> Iterator[Integers]:
    """Yield columns in which lines are equal only if they show the same layers."""
    columns: dict[object, Integers] = defaultdict(lambda: np.zeros(len(may_hide_layers), np.intp))
    for depth, groups in enumerate(chains.depths):
        for group_number, group in enumerate(groups, 1):
            columns[depth][group.rows] = group_number
            is_doubtful = may_hide_layers[group.rows]
            if is_doubtful.any():
                doubtful = group.only(is_doubtful)
                for number, codes in enumerate(_level_keys(doubtful)):
                    columns[depth, number][doubtful.rows] = codes
    yield from columns.values()


def _level_keys(group: LayerGroup) -> Iterator[Integers]:
    """Yield columns in which layers are equal only if ``shown_layers`` cannot tell them apart."""
    yield identical_to(group.inner, None).view(np.int8)
    yield from level_keys(group)


def _are_unusual(messages: Sequence[str]) -> Booleans:
    """Return the messages that ``visible_text`` may change, or that may have a stack trace."""
    joined = "".join(messages)
    return containing(messages, [part for part in _UNUSUAL_PARTS if part[0] in joined])
