"""Replaces the entries of a continuous backup with references to the archive's objects."""

from collections.abc import Callable
from itertools import groupby

from millstream_server.archive.manifests.format import ArchivedSegment, Head, PageRef
from millstream_server.backup.copying.draft import Draft
from millstream_server.backup.copying.objects import offsets_of
from millstream_server.backup.format.manifest import Entry


async def share(draft: Draft, head: Head, is_usable: Callable[[range], bool]) -> None:
    """Add the archive's pages and segments whose offsets are usable. Raises StoreError."""
    spans: list[PageRef | Entry] = []
    for span in head.spans:
        if isinstance(span, PageRef) and not is_usable(offsets_of(span)):
            spans += await draft.objects.page(span)
        else:
            spans.append(span)
    for usable, group in groupby(spans, lambda span: is_usable(offsets_of(span))):
        if usable and (run := await _without_partial_overlaps(draft, list(group))):
            await draft.put(*run)


async def _without_partial_overlaps(
    draft: Draft, run: list[PageRef | Entry]
) -> list[PageRef | Entry]:
    """Shorten a run until it neither begins nor ends inside a sealed entry. After a trim, for
    example, the backup keeps the whole segment of which the archive has only the rest."""
    while run and isinstance(await draft.entry_around(run[0].base_offset), ArchivedSegment):
        run[:1] = await draft.objects.page(run[0]) if isinstance(run[0], PageRef) else []
    while run and isinstance(await draft.entry_around(run[-1].end_offset), ArchivedSegment):
        run[-1:] = await draft.objects.page(run[-1]) if isinstance(run[-1], PageRef) else []
    return run
