"""Prints the hits of ``millstream search``."""

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from itertools import chain

from millstream import SearchHit
from millstream.shared.tooling.hits import LostBytes
from millstream.shared.wording import counted
from millstream_server.cli.commands.logs.hit_writers import HitWriter, JsonWriter, line_writer
from millstream_server.cli.commands.logs.rendering.local_time import describe_time
from millstream_server.cli.commands.logs.session import SearchSession

_HITS_PER_WRITE = 1000


@dataclass(frozen=True)
class HitSelection:
    """The hits to print, and their order."""

    since_ms: int | None
    until_ms: int | None
    limit: int | None
    # The limit selects the newest hits instead of the oldest.
    keeps_newest: bool
    # The limit is the terminal's default, so a note appears if it hides hits.
    is_default_limit: bool
    newest_first: bool
    # The fields to add to each hit.
    fields: Sequence[str] = ()
    # CSV and Parquet get a column with the bytes of each value.
    with_bytes: bool = False


def print_hits(session: SearchSession, selection: HitSelection, form: str, context: int) -> None:
    """Search, and print the hits with ``context`` records before and after each."""
    hit_lists = _hit_lists(session, selection, form)
    with_bytes = selection.with_bytes
    if form in ("csv", "parquet") and not with_bytes:
        hit_lists = _checked(hit_lists, LostBytes("add --with-bytes", session.screen.warn))
    if form == "parquet":
        from millstream_server.cli.commands.logs.parquet import ParquetWriter

        file = ParquetWriter(
            session.screen, with_fields=bool(selection.fields), with_bytes=with_bytes
        )
        _write_all(file, hit_lists)
        file.finish()
    elif form == "csv":
        from millstream_server.cli.commands.logs.csv_writer import CsvWriter

        _write_all(CsvWriter(session.screen, selection.fields, with_bytes=with_bytes), hit_lists)
    elif selection.fields:
        _write_all(JsonWriter(session.screen, with_fields=True), hit_lists)
    elif context:
        from millstream_server.cli.commands.logs.context import groups_around

        writer = line_writer(session.screen, form)
        if hits := list(chain.from_iterable(hit_lists)):
            order = selection.newest_first
            for groups in groups_around(session, hits, context, newest_first=order):
                writer.write_groups(groups)
    else:
        _write_all(line_writer(session.screen, form), hit_lists)
    if selection.is_default_limit and selection.limit and session.hits > selection.limit:
        session.screen.note(
            f"These are the newest {counted(selection.limit, 'hit')}, and there are more: "
            "use --all, -n N, or --until TIME."
        )


def _checked(
    hit_lists: Iterable[list[SearchHit]], lost_bytes: LostBytes
) -> Iterator[list[SearchHit]]:
    for hits in hit_lists:
        lost_bytes.check(hits)
        yield hits


def _write_all(writer: HitWriter, hit_lists: Iterable[Sequence[SearchHit]]) -> None:
    for hits in hit_lists:
        writer.write(hits)


def _hit_lists(
    session: SearchSession, selection: HitSelection, form: str
) -> Iterator[list[SearchHit]]:
    """Yield the hits in the order in which they are printed."""
    limit = selection.limit
    backwards = selection.newest_first if limit is None else selection.keeps_newest
    found = session.hit_lists(
        since=selection.since_ms,
        until=selection.until_ms,
        newest_first=backwards,
        # One more hit shows whether the limit hides any.
        limit=None if limit is None else limit + selection.is_default_limit,
        highlight=form in ("text", "wide"),
        interpret=form not in ("jsonl", "csv"),
        fields=selection.fields,
    )
    if limit is not None:
        found = _at_most(found, limit)
    if backwards == selection.newest_first:
        yield from found
        return
    kept: list[SearchHit] = []
    try:
        for hits in found:
            kept += hits
    except KeyboardInterrupt:
        # A person who stops a long search still wants to see its hits.
        yield from _reversed(kept)
        if (reached_ms := session.progress.reached_ms) is not None:
            session.screen.note(f"Interrupted: the search had reached {describe_time(reached_ms)}.")
        raise
    yield from _reversed(kept)


def _at_most(hit_lists: Iterable[list[SearchHit]], limit: int) -> Iterator[list[SearchHit]]:
    for hits in hit_lists:
        if limit > 0:
            yield hits[:limit]
        limit -= len(hits)


def _reversed(hits: list[SearchHit]) -> Iterator[list[SearchHit]]:
    hits.reverse()
    return (hits[at : at + _HITS_PER_WRITE] for at in range(0, len(hits), _HITS_PER_WRITE))
