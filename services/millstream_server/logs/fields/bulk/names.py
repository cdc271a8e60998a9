"""Lists the names under which some lines may have values.

``{"user": {"id": 7}, "tags": ["a", "b"], "attributes": {"n": 1}}`` has the names ``user.id``,
``tags`` and ``n``. Wide lines can have millions of names, so a name costs only a count here.
"""

import math
from collections import Counter
from collections.abc import Callable, Collection, Iterator
from itertools import chain

import numpy as np

from millstream.record.reserved_headers import STREAM_HEADER
from millstream_server.logs.columns.buffers import headers_of
from millstream_server.logs.columns.cells import Booleans
from millstream_server.logs.columns.header_sets import HeaderSets
from millstream_server.logs.columns.table import Integers
from millstream_server.logs.fields.bulk.layers.groups import LayerGroup, is_json
from millstream_server.logs.fields.bulk.layers.logfmt import ExactPairs
from millstream_server.logs.fields.bulk.members.flat import Members
from millstream_server.logs.fields.bulk.members.json_objects import JsonObjects
from millstream_server.logs.fields.bulk.members.pair_tokens import PairNames
from millstream_server.logs.fields.bulk.members.pairs import TextPairs
from millstream_server.logs.fields.bulk.members.tree import MemberTree, MemberValues
from millstream_server.logs.fields.bulk.parsed_lines import ParsedLines
from millstream_server.logs.fields.extraction.members import NESTED, ROOT_KEYS
from millstream_server.logs.fields.extraction.names import HEADERS_PREFIX, NAME_LENGTH_MAX
from millstream_server.logs.fields.parsing.layers import EVENT

# A subtree has a fixed cost, which lines with many IDs as their keys would pay for each ID.
_WALKED_VALUES_MAX = 8
# This bounds the memory, and is more than any list of fields has.
_SOLE_NAMES_MAX = 10_000
# Indexing some objects takes as long as this many names.
_TREE_COST = 16
# Long names cost more, because callers search them.
_CHARACTERS_PER_NAME = 32
# Looking into a text takes longer by one read for this many pairs in it.
_PAIRS_PER_READ = 200


class TooManyNamesError(Exception):
    """Listing the names would cost more than the caller allows."""


class LineNames:
    """The names in the layers, the pairs and the headers of some lines."""

    def __init__(
        self,
        lines: ParsedLines,
        is_usable: Callable[[str], bool],
        *,
        with_prefixes: bool,
        cost_max: float = math.inf,
    ) -> None:
        """``with_prefixes`` fills ``prefixed``. Raises TooManyNamesError after the work for
        ``cost_max`` names."""
        self._cost_left = cost_max
        self._is_usable = is_usable
        self._with_prefixes = with_prefixes
        #: For each usable name, an upper bound for the number of its values.
        self.counts: Counter[str] = Counter()
        #: The same for names such as ``headers.host``, whose values also have a shorter name.
        self.prefixed: Counter[str] = Counter()
        #: The lines with a value that has no usable name.
        self.is_unnamed: Booleans = np.zeros(len(lines), bool)
        self._pairs = lines.pairs
        self._is_unsure = lines.layers.is_unsure
        # For a name, a tree and a key at which JSON has only scalars, and the row of each layer.
        self._members: dict[str, tuple[MemberTree, str, Integers]] = {}
        self._containers: set[str] = set()
        self._header_counts: Counter[str] = Counter()
        self._pair_counts: Counter[str] = Counter()
        sharing: dict[Members, list[LayerGroup]] = {}
        for group in chain.from_iterable(lines.layers.depths):
            sharing.setdefault(group.members, []).append(group)
        for members, groups in sharing.items():
            self._add_layers(members, groups)
        self._add_pairs(lines.pairs)
        self._add_headers(lines.raw.headers)
        for row in np.flatnonzero(lines.layers.is_unsure & ~lines.is_unread).tolist():
            line = lines.line(row)
            objects = [*(layer.all_fields for layer in line.layers), *line.pairs()]
            rows = np.full(len(objects), row)
            self._add_objects(JsonObjects(objects), rows, of_events=line.is_event)
            self.is_unnamed[row] |= line.is_too_deep

    @property
    def single_reads(self) -> int:
        """Estimate how often the extraction of all names must look into a single line."""
        reads = int(self._is_unsure.sum()) * len(self.counts)
        if len(self._pairs.rows):
            texts = self._pairs.pair_names.rows
            pair_counts = np.bincount(texts)[texts[self._pairs.pieces.is_unsure]]
            reads += len(pair_counts) + int(pair_counts.sum()) // _PAIRS_PER_READ
        return reads

    def sole_member(self, name: str) -> tuple[Integers, list[object]] | None:
        """Return the rows and the values of a name that occurs only at one path of JSON, and
        neither as an object nor within an array."""
        if name not in self._members or name in self._containers:
            return None
        tree, key, rows = self._members[name]
        owners, positions, values = tree.written(key)
        if positions is not None or len(owners) < self.counts[name]:
            return None
        rows = rows.take(owners)
        is_used = (rows >= 0) & ~self._is_unsure.take(rows)
        return rows[is_used], values[is_used].tolist()

    def is_only_header(self, name: str) -> bool:
        """True if a name occurs in headers, and nowhere else."""
        return self._has_only(name, self._header_counts[name])

    def is_only_pair(self, name: str) -> bool:
        """True if a name occurs before equals signs in the texts, and nowhere else."""
        return self._has_only(name, self._pair_counts[name])

    def _has_only(self, name: str, count: int) -> bool:
        return 0 < count == self.counts[name] and name not in self._containers

    def _add_layers(self, members: Members, groups: list[LayerGroup]) -> None:
        if isinstance(members, JsonObjects):
            rows = _rows_of(groups, len(members.objects))
            in_json = all(map(is_json, groups))
            self._add_objects(members, rows, in_json=in_json, of_events=groups[0].format is EVENT)
            if members.implied:
                self._add_objects(members.implied, rows)
        elif isinstance(members, ExactPairs):
            self._add_signs(members.names, _rows_of(groups, len(members.names.texts)))
        else:
            for group in groups:
                for key in members.keys:
                    if not self._add(key, len(group.rows)):
                        self._mark(group.rows[group.having(key)])

    def _add_objects(
        self, objects: MemberTree, rows: Integers, *, in_json: bool = False, of_events: bool = False
    ) -> None:
        root_keys = () if of_events else ROOT_KEYS
        pending = [(objects, "", self.counts)]
        while pending:
            tree, prefix, counts = pending.pop()
            self._cost_left -= _TREE_COST
            self._spend(tree.index(), prefix)
            for key, (start, end, has_containers) in tree.index().items():
                name = prefix + key
                count = end - start
                if has_containers and len(name) <= NAME_LENGTH_MAX:
                    self._containers.add(name)
                    if count <= _WALKED_VALUES_MAX and key not in root_keys:
                        self._walk(name, tree.written(key), rows, counts)
                        continue
                    count = len(tree.member(key)[0].values)
                    if subtree := tree.subtree(key):
                        count -= len(subtree.objects)
                        if tree is objects and key in root_keys:
                            pending += self._roots(objects, key, subtree)
                        else:
                            pending.append((subtree, f"{name}.", counts))
                elif in_json and len(self._members) < _SOLE_NAMES_MAX:
                    self._members[name] = tree, key, rows
                if count and self._is_usable(name):
                    counts[name] = counts.get(name, 0) + count
                elif count and counts is self.counts:
                    self._mark(rows[tree.member(key)[0].owners])

    def _walk(self, name: str, found: MemberValues, rows: Integers, counts: Counter[str]) -> None:
        pending = [(name, *each) for each in zip(found.owners.tolist(), found.values, strict=True)]
        while pending:
            name, owner, value = pending.pop()
            if isinstance(value, dict | list) and len(name) <= NAME_LENGTH_MAX:
                self._containers.add(name)
                if isinstance(value, dict):
                    self._spend(value, name)
                    pending += [(f"{name}.{key}", owner, inner) for key, inner in value.items()]
                else:
                    pending += [(name, owner, element) for element in value]
            elif self._is_usable(name):
                counts[name] = counts.get(name, 0) + 1
            elif counts is self.counts:
                self._mark(rows[owner : owner + 1])

    def _roots(
        self, objects: MemberTree, key: str, subtree: MemberTree
    ) -> Iterator[tuple[MemberTree, str, Counter[str]]]:
        """The members of an object such as ``attributes`` need no prefix."""
        root = objects.subtree(key, enters_arrays=key in NESTED)
        assert root is not None
        yield root, "", self.counts
        if len(root.objects) < len(subtree.objects):
            members, _ = objects.member(key)
            in_arrays = ~np.isin(members.owners, root.owners)
            yield members.only(in_arrays).objects(), f"{key}.", self.counts
        if self._with_prefixes:
            yield root, f"{key}.", self.prefixed

    def _add_pairs(self, pairs: TextPairs) -> None:
        if len(pairs.rows):
            self._pair_counts = self._add_signs(pairs.pair_names, pairs.rows)
            indexes, readings = pairs.unsure
            for objects in readings:
                self._add_objects(objects, pairs.rows[indexes])

    def _add_signs(self, names: PairNames, rows: Integers) -> Counter[str]:
        codes, numbers = names.numbered
        self._spend(numbers)
        counts = np.bincount(codes).tolist()
        unusable = [code for name, code in numbers.items() if not self._add(name, counts[code])]
        self._mark(rows[names.rows[np.isin(codes, unusable)]])
        return Counter({name: counts[code] for name, code in numbers.items()})

    def _add_headers(self, headers: HeaderSets) -> None:
        codes, names = headers.distinct.names
        bounds = headers_of(headers.distinct.array).bounds
        sets = np.arange(len(headers.distinct)).repeat(np.diff(bounds))
        row_counts = np.bincount(headers.codes, minlength=len(headers.distinct))
        self._spend(names)
        unusable = []
        for code, count in enumerate(np.bincount(codes, row_counts[sets]).astype(np.intp).tolist()):
            name = names[code]
            prefixed = HEADERS_PREFIX + name
            if not count or name == STREAM_HEADER:
                continue
            if not name.startswith(HEADERS_PREFIX) and self._add(name, count):
                self._header_counts[name] += count
                if self._with_prefixes:
                    self.prefixed[prefixed] += count
            elif not self._add(prefixed, count):
                unusable.append(code)
        self.is_unnamed |= np.isin(headers.codes, sets[np.isin(codes, unusable)])

    def _add(self, name: str, count: int) -> bool:
        """Count a name. Returns False instead if it is not usable."""
        is_usable = self._is_usable(name)
        if is_usable:
            self.counts[name] += count
        return is_usable

    def _spend(self, keys: Collection[str], prefix: str = "") -> None:
        characters = len(prefix) * len(keys) + sum(map(len, keys))
        self._cost_left -= len(keys) + characters // _CHARACTERS_PER_NAME
        if self._cost_left < 0:
            raise TooManyNamesError

    def _mark(self, rows: Integers) -> None:
        self.is_unnamed[rows[rows >= 0]] = True


def _rows_of(groups: list[LayerGroup], layer_count: int) -> Integers:
    """Return the row of each layer in the members that some groups share, or -1."""
    rows = np.full(layer_count, -1)
    for group in groups:
        rows[group.indexes] = group.rows
    return rows
