"""Writes hits in each output format."""

from collections.abc import Sequence
from typing import Protocol

from millstream import SearchHit
from millstream_server.cli.commands.logs.rendering.json_lines import hit_object, json_lines
from millstream_server.cli.commands.logs.rendering.lines import LineLayout
from millstream_server.cli.commands.logs.screen import Screen

#: Consecutive records of one partition, each with whether it is a hit.
Group = Sequence[tuple[SearchHit, bool]]


class HitWriter(Protocol):
    """Writes hits to stdout."""

    def write(self, hits: Sequence[SearchHit]) -> None:
        """Write the next hits."""


class TextWriter:
    """Writes log lines for people."""

    def __init__(self, screen: Screen, *, wide: bool) -> None:
        self._screen = screen
        self._layout = LineLayout(wide=wide)

    def write(self, hits: Sequence[SearchHit]) -> None:
        """Write the next hits."""
        self._screen.write_rows(self._layout.rows(hits, self._screen.width))

    def write_groups(self, groups: Sequence[Group]) -> None:
        """Write the next hits with their context."""
        self._screen.write_rows(self._layout.group_rows(groups, self._screen.width))


class JsonWriter:
    """Writes a JSON line for each record."""

    def __init__(self, screen: Screen, *, with_fields: bool = False) -> None:
        self._object_of = _object_with_fields if with_fields else hit_object
        self._screen = screen
        self._groups = 0

    def write(self, hits: Sequence[SearchHit]) -> None:
        """Write the next hits."""
        self._screen.write(json_lines(map(self._object_of, hits)))

    def write_groups(self, groups: Sequence[Group]) -> None:
        """Write the next hits with their context. The groups are numbered from 1."""
        objects = (
            {**hit_object(record), "group": number, "context": not is_hit}
            for number, group in enumerate(groups, self._groups + 1)
            for record, is_hit in group
        )
        self._screen.write(json_lines(objects))
        self._groups += len(groups)


def _object_with_fields(hit: SearchHit) -> dict[str, object]:
    return {**hit_object(hit), "fields": hit.parsed_fields()}


def line_writer(screen: Screen, form: str) -> TextWriter | JsonWriter:
    """Return the writer for ``text``, ``wide`` or ``jsonl``."""
    return JsonWriter(screen) if form == "jsonl" else TextWriter(screen, wide=form == "wide")
