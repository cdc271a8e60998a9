"""Writes hits or other rows as a Parquet file."""

import io
from collections.abc import Sequence
from typing import Any

from millstream import SearchHit
from millstream.shared.tooling.hits import as_batch, hits_schema
from millstream_server.cli.commands.logs.screen import Screen
from millstream_server.cli.invocation.failures import UsageError

_ROW_GROUP_BYTES = 32 * 1024 * 1024


def check_parquet_output(screen: Screen) -> None:
    """Raise UsageError if stdout is a terminal, or if pyarrow is not installed."""
    if screen.is_terminal:
        raise UsageError("--format parquet writes a binary file: add `> hits.parquet`")
    try:
        import pyarrow.parquet  # noqa: F401
    except ImportError:
        raise UsageError(
            "--format parquet needs pyarrow: install it with pip install 'millstream[arrow]'"
        ) from None


class ParquetWriter:
    """Writes hits to stdout, with the columns of the SDK's Arrow batches."""

    def __init__(self, screen: Screen, *, with_fields: bool, with_bytes: bool) -> None:
        """Raises UsageError."""
        check_parquet_output(screen)
        self._schema = hits_schema(with_fields=with_fields, with_bytes=with_bytes)
        self._file = ParquetFile(screen, self._schema)

    def write(self, hits: Sequence[SearchHit]) -> None:
        """Write the next hits."""
        self._file.write(as_batch(hits, self._schema))

    def finish(self) -> None:
        """Complete the file."""
        self._file.finish()


class ParquetFile:
    """Writes Arrow batches to stdout as a Parquet file."""

    def __init__(self, screen: Screen, schema: Any) -> None:
        import pyarrow.parquet

        self._arrow = pyarrow
        self._screen = screen
        self._schema = schema
        self._batches: list[Any] = []
        self._batch_bytes = 0
        self._encoded = io.BytesIO()
        self._file = pyarrow.parquet.ParquetWriter(self._encoded, self._schema, compression="zstd")

    def write(self, batch: Any) -> None:
        """Add a batch to the current row group."""
        self._batches.append(batch)
        self._batch_bytes += batch.nbytes
        if self._batch_bytes >= _ROW_GROUP_BYTES:
            self._encode_row_group()
            self._flush()

    def finish(self) -> None:
        """Write the footer. A file without it cannot be read, so the output of a search that was
        interrupted is never mistaken for a whole result."""
        self._encode_row_group()
        self._file.close()
        self._flush()

    def _encode_row_group(self) -> None:
        # Even an empty one, because pyarrow 18 fails to read a file without row groups.
        self._file.write_table(self._arrow.Table.from_batches(self._batches, self._schema))
        self._batches, self._batch_bytes = [], 0

    def _flush(self) -> None:
        self._screen.write(self._encoded.getvalue())
        self._encoded.seek(0)
        self._encoded.truncate()
