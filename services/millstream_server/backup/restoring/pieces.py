"""Splits a large change of the metadata into several."""

from collections.abc import Iterator, MutableSequence

from millstream_protocol.v1.backup_metadata_pb2 import RestoreOrigin
from millstream_protocol.v1.metadata_command_pb2 import ChangeCatalog, ChangeSecurity
from millstream_protocol.v1.schema_record_pb2 import ChangeSchemas

# Far below the size limit of a Raft entry.
_PIECE_BYTES = 256 * 1024


def pieces_of[Change: (ChangeCatalog, ChangeSchemas, ChangeSecurity, RestoreOrigin)](
    change: Change,
) -> Iterator[Change]:
    """Split the items of a change into changes that each fit into a Raft entry, in the order of
    their fields. A large item is alone in its piece, because it may nearly fill an entry."""
    piece = type(change)()
    size_bytes = 0
    for field, items in change.ListFields():
        if not isinstance(items, MutableSequence):
            continue
        for item in items:
            item_bytes = len(item) if isinstance(item, str) else item.ByteSize()
            if size_bytes and size_bytes + item_bytes > _PIECE_BYTES:
                yield piece
                piece = type(change)()
                size_bytes = 0
            getattr(piece, field.name).append(item)
            size_bytes += item_bytes
    if size_bytes:
        yield piece
