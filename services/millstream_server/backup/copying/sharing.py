"""Replaces the entries of a continuous backup with references to the archive's objects."""

from collections.abc import Callable, Sequence
from contextlib import suppress

from millstream_server.archive.manifests.format import ArchivedSegment, Head, PageRef
from millstream_server.backup.copying.draft import Draft
from millstream_server.backup.copying.objects import LostEntriesError
from millstream_server.backup.copying.replacements import ReplacementCheck
from millstream_server.backup.format.manifest import Entry, offsets_of


async def share(
    draft: Draft, head: Head, is_usable: Callable[[range], bool], check: ReplacementCheck
) -> None:
    """Add the archive's pages and segments whose offsets are usable, and that pass the check.
    Raises StoreError."""
    spans: list[PageRef | Entry] = []
    for span in head.spans:
        if isinstance(span, PageRef) and not is_usable(offsets_of(span)):
            spans += await _segments_in(draft, span)
        else:
            spans.append(span)
    runs: list[list[PageRef | Entry]] = []
    for usable in (each for each in spans if is_usable(offsets_of(each))):
        for accepted in await check.accepted(usable):
            if not runs or runs[-1][-1].end_offset != accepted.base_offset:
                runs.append([])
            runs[-1].append(accepted)
    for run in runs:
        if shared := await _without_partial_overlaps(draft, run):
            await draft.put(*shared)


async def _without_partial_overlaps(
    draft: Draft, run: list[PageRef | Entry]
) -> list[PageRef | Entry]:
    """Shorten a run until it neither begins nor ends inside a sealed entry. After a trim, for
    example, the backup keeps the whole segment of which the archive has only the rest."""
    while run and isinstance(await draft.entry_around(run[0].base_offset), ArchivedSegment):
        run[:1] = await _segments_in(draft, run[0])
    while run and isinstance(await draft.entry_around(run[-1].end_offset), ArchivedSegment):
        run[-1:] = await _segments_in(draft, run[-1])
    return run


async def _segments_in(draft: Draft, span: PageRef | Entry) -> Sequence[Entry]:
    """Return the segments of a page, or none if the archive has lost it."""
    if isinstance(span, PageRef):
        with suppress(LostEntriesError):
            return await draft.objects.page(span)
    return ()
