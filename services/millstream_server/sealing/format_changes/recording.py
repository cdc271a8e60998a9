"""How a sealed file records a table of formats.

``first_table.json`` is the table of release 0.4.0, and must never change. A file that records
nothing has that table. Any other table is recorded as JSON, which zlib compresses with the first
table as its dictionary. A recording is therefore complete, but has about the size of the changes.
"""

import zlib
from functools import cache
from pathlib import Path

from msgspec import json

from millstream_server.sealing.format_changes.definition import TableDefinition, current_table

_FIRST_TABLE = json.format(Path(__file__).with_name("first_table.json").read_bytes(), indent=-1)
_decode_table = json.Decoder(TableDefinition).decode


@cache
def current_recording() -> bytes:
    """Return the recording of the table that the parser uses."""
    if current_table() == recorded_table(b""):
        return b""
    compressor = zlib.compressobj(zlib.Z_BEST_COMPRESSION, zdict=_FIRST_TABLE)
    return compressor.compress(json.encode(current_table())) + compressor.flush()


def recorded_table(recording: bytes) -> TableDefinition:
    """Return a recorded table. Raises ValidationError if it has attributes of a later release."""
    if not recording:
        return _decode_table(_FIRST_TABLE)
    return _decode_table(zlib.decompressobj(zdict=_FIRST_TABLE).decompress(recording))
