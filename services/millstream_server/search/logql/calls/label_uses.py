"""Finds the labels from ``| json`` that misread some versions of a schema. No I/O."""

import re
from collections.abc import Iterable, Iterator, Sequence
from functools import cached_property

from millstream_server.logs.derived_fields.fields import KEY_PREFIX
from millstream_server.logs.fields.loki.streams import EXTRACTED, sanitized
from millstream_server.runtime.text.code_spans import as_code, listed_as_code
from millstream_server.search.logql.pipeline.label_filters import filter_for
from millstream_server.search.logql.pipeline.processed import ProcessedLine
from millstream_server.search.logql.pipeline.stages import names_read
from millstream_server.search.logql.syntax import tree
from millstream_server.search.logql.syntax.selections import Selection
from millstream_server.search.schema_versions.advice import SQL, cause_of, change_of, with_keys
from millstream_server.search.schema_versions.model import ANY_KEY, FieldChange


class LabelUses:
    """Implements ``Uses`` for a pipeline and the functions around it."""

    def __init__(self, selection: Selection) -> None:
        self._selection = selection
        self._stages = selection.query.stages
        self._parsers = [stage for stage in self._stages if isinstance(stage, tree.Json)]

    @property
    def names_fields(self) -> bool:
        """False if the query reads no member of a line."""
        return any(parser.extractions or self._labels for parser in self._parsers)

    def misreadings(self, changes: Sequence[FieldChange]) -> Iterator[str]:
        """Describe each label that the records of some versions lack."""
        used = list(self._fields(changes))
        paths = {path for _, path in used}
        for label, path in used:
            names, default = change_of(path, changes)
            lack = f"Their records lack the label {as_code(label)}."
            if any(self._needs_default(label, text) for text in default):
                yield f"{cause_of(names, default)}. {lack} Use {SQL}."
            elif others := [name for name in names if name not in paths]:
                labels = listed_as_code(map(sanitized, others), " and ")
                yield f"{cause_of(names, ())}. {lack} Also read {labels}, or use {SQL}."

    @cached_property
    def _labels(self) -> set[str]:
        selection = self._selection
        return {*selection.grouped, selection.unwrapped}.union(*map(names_read, self._stages)) - {
            ""
        }

    def _fields(self, changes: Sequence[FieldChange]) -> Iterator[tuple[str, str]]:
        """Yield each label that may have a changed field as its source, and that field."""
        for parser in self._parsers:
            for label, steps in parser.extractions:
                yield label, ".".join(step for step in steps if isinstance(step, str))
        if all(parser.extractions for parser in self._parsers):
            return
        paths = [path for each in changes for path in each.names if not path.startswith(KEY_PREFIX)]
        for path in paths:
            pattern = "(.+)".join(part and sanitized(part) for part in path.split(ANY_KEY))
            for label in sorted(self._labels):
                if found := re.fullmatch(f"{pattern}(?:{EXTRACTED})?", label):
                    yield label, ".".join(with_keys(path, found.groups()))

    def _needs_default(self, label: str, default: str) -> bool:
        """True unless the query treats a missing label like its default, or replaces it."""
        if label in self._selection.grouped or label == self._selection.unwrapped:
            return True
        lines = ProcessedLine("", {}, {}), ProcessedLine("", {label: default}, {})
        for stage in self._stages:
            if label not in names_read(stage):
                continue
            if isinstance(stage, tree.LabelFormat) and label in dict(stage.assignments):
                return False
            if not isinstance(stage, tree.LabelFilter):
                return True
            if any(len(set(map(filter_for(part), lines))) > 1 for part in _parts([stage], label)):
                return True
        return False


def _parts(filters: Iterable[tree.LabelFilter], label: str) -> Iterator[tree.LabelFilter]:
    """Yield the conditions on one label. Those that a junction joins stay together."""
    for each in filters:
        if isinstance(each, tree.Junction):
            own = tuple(part for part in each.filters if names_read(part) == {label})
            yield tree.Junction(each.operator, own)
            yield from _parts((part for part in each.filters if part not in own), label)
        elif each.name == label:
            yield each
