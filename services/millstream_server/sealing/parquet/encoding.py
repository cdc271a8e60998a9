"""Chooses the encodings and the compression of a row group, and has pyarrow apply them. No I/O.

zstd's level 8 takes about six times as long as level 1. It saves a fifth on most logs, but nothing
on lines that differ mainly in random ids, so a sample decides. Level 9 saves hardly any more.
Only a full row group is compressed hard. Merges copy such a group, but compress the rows of a small
one again.
"""

from collections.abc import Collection, Mapping, Sequence
from inspect import signature
from io import BytesIO
from math import isclose

import numpy as np
import pyarrow as pa
import pyarrow.parquet as pq

from millstream_server.logs.columns.buffers import numbers_of, strings_of
from millstream_server.sealing.parquet.footer import EncodedGroup
from millstream_server.sealing.rows import schema

# On log lines with random ids, level 1 is faster than the default of 3, and its output is smaller.
FAST_LEVEL = 1
_HARD_LEVEL = 8
# zstd treats inputs of up to 256 KiB differently, so a smaller sample would predict little. On
# lines with random ids, the sample saves about 6 %, although the whole row group saves nothing.
_SAMPLE_BYTES = 512 * 1024
_SAMPLE_PARTS = 8
_SAMPLE_SAVING_MIN = 0.075
_SIMILAR_SAMPLES = 0.05
# Column chunks compress best as one page.
_WHOLE_PAGE_BYTES = 8 * 1024 * 1024
_OPTIONS = {
    "compression": "zstd",
    # Version 2 would not compress the levels that say which row each header belongs to.
    "data_page_version": "1.0",
    "write_page_checksum": True,
    "store_schema": False,
}
# Later versions of pyarrow also limit the rows of a page.
if "max_rows_per_page" in signature(pq.write_table).parameters:
    _OPTIONS["max_rows_per_page"] = 1 << 30
_ASCENDING = (schema.OFFSET, schema.TIMESTAMP, schema.APPEND_TIME, schema.CREATE_TIME)
_REPETITIVE = (
    schema.KEY,
    schema.LEADER_EPOCH,
    f"{schema.HEADERS}.list.element.name",
    f"{schema.HEADERS}.list.element.value",
)
_NANOS_PER_MICROSECOND = 1000


class LevelChooser:
    """Chooses the zstd level for the full row groups of one file. A trial of the hard level is
    slow, so its result holds while the fast level compresses the samples about equally well."""

    def __init__(self) -> None:
        self._level = FAST_LEVEL
        # The size of the last trial's sample at the fast level.
        self._tried_bytes = 0

    def level_for(self, values: pa.Array) -> int:
        """Return the level for the next row group, which has these values."""
        sample = _page_sample(values)
        fast_bytes = len(pa.Codec("zstd", FAST_LEVEL).compress(sample))
        if not isclose(fast_bytes, self._tried_bytes, rel_tol=_SIMILAR_SAMPLES):
            hard_bytes = len(pa.Codec("zstd", _HARD_LEVEL).compress(sample))
            has_gain = hard_bytes <= (1 - _SAMPLE_SAVING_MIN) * fast_bytes
            self._level = _HARD_LEVEL if has_gain else FAST_LEVEL
            self._tried_bytes = fast_bytes
        return self._level


def _page_sample(values: pa.Array) -> bytes:
    """Return some values from the middle, each after its length, as a page stores them."""
    bounds, data, _ = strings_of(values)
    start = max(int(bounds[0]), (int(bounds[0]) + int(bounds[-1]) - _SAMPLE_BYTES) // 2)
    text = np.frombuffer(data[start : bounds[-1]][:_SAMPLE_BYTES], np.uint8)
    first, end = bounds.searchsorted((start, start + len(text))).tolist()
    lengths = np.diff(bounds[first : end + 1]).astype("<u4")
    places = np.repeat(bounds[first:end] - start, lengths.itemsize)
    return np.insert(text, places, lengths.view(np.uint8)).tobytes()


def estimated_ratio(values: pa.Array) -> float:
    """Estimate how many times zstd shrinks values that are not all empty. The sample comes from all
    parts, so that a burst of equal lines does not decide for the others."""
    bounds, data, _ = strings_of(values)
    text = np.frombuffer(data[bounds[0] : bounds[-1]], np.uint8)
    parts = np.array_split(text, _SAMPLE_PARTS)
    sample = np.concatenate([part[: _SAMPLE_BYTES // _SAMPLE_PARTS] for part in parts])
    return len(sample) / len(pa.Codec("zstd", FAST_LEVEL).compress(sample))


def encode_group(table: pa.Table, field_names: Collection[str], level: int) -> EncodedGroup:
    """Encode the stored columns of a row group, which include these field columns."""
    repetitive = [*_REPETITIVE, *field_names]
    bit_packed = [*_ASCENDING]
    if (numbers_of(table[schema.NANOS].chunk(0)) % _NANOS_PER_MICROSECOND).any():
        bit_packed.append(schema.NANOS)
    else:
        repetitive.append(schema.NANOS)
    file = _encoded(
        table,
        compression_level=level,
        use_dictionary=repetitive,
        column_encoding=dict.fromkeys(bit_packed, "DELTA_BINARY_PACKED"),
        write_statistics=[schema.OFFSET, schema.TIMESTAMP],
        data_page_size=_WHOLE_PAGE_BYTES,
    )
    return EncodedGroup.only_one_of(file)


def value_file(pages: Sequence[pa.Array], level: int) -> bytes:
    """Return a Parquet file with only the column ``value``, which has a page for each array."""
    table = pa.Table.from_arrays([pa.chunked_array(pages)], [schema.VALUE])
    return _encoded(
        table,
        compression_level=level,
        use_dictionary=False,
        write_statistics=False,
        # pyarrow checks the size of a page after each array, or each batch of a longer array.
        data_page_size=0,
        write_batch_size=table.num_rows,
    )


def _encoded(table: pa.Table, **options: object) -> bytes:
    # pyarrow writes to memory, so that it never sees an error of the disk.
    file = BytesIO()
    pq.write_table(table, file, row_group_size=table.num_rows, **_OPTIONS, **options)
    return file.getvalue()


def empty_file(file_schema: pa.Schema, metadata: Mapping[bytes, bytes]) -> bytes:
    """Return a Parquet file with key-value metadata and no row group."""
    file = BytesIO()
    with pq.ParquetWriter(file, file_schema, store_schema=False) as writer:
        writer.add_key_value_metadata(metadata)
    return file.getvalue()
