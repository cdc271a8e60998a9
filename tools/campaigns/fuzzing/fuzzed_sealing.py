"""Checks of sealing. A record on which a rewrite raises would keep its partition unsealed."""

import zlib
from itertools import islice

import numpy as np
import pyarrow as pa

from millstream.record import encode_records
from millstream.record.batch import ATTRIBUTE_KAFKA
from millstream_server.logs.columns.cells import IRREGULAR
from millstream_server.logs.fields.bulk.model.raw_lines import RawLines
from millstream_server.logs.fields.own_values.cells import cell_of
from millstream_server.logs.fields.own_values.line_field import LineField
from millstream_server.logs.fields.times.fine_time import nanos_of
from millstream_server.sealing.columns.arrow import from_arrow, stored_names
from millstream_server.sealing.index.lookup import TextLookup
from millstream_server.sealing.index.reader import SearchIndex
from millstream_server.sealing.parquet.derived import field_columns
from millstream_server.sealing.rows import schema
from millstream_server.storage.batches import kafka_records
from millstream_server.storage.sealed.jobs import SealedSource
from tests.fakes.sealed_files import Batches, Disk, rows_in

# The time in the samples of the log formats.
_TIME_MS = 1_769_860_800_123
_RECORDS_MAX = 16
_TEXTS_MAX = 8
# A text field gets a column only if its values repeat.
_REPEATS = 5
_GROUP_BYTES = (2_000, 100_000)
_HEADERS = [("service", b"cart"), ("é", None)]

RECORDS_SEED = (
    b'{"time":"2026-01-31T12:00:00.123456Z","level":"warn","n":1,"a":{"b":"\\u00e9"}}\x1e'
    b'{"level":50,"n":true,"extra":{"m":-0.0},"message":"tried m=1.50, failed"}\x1fkey\x1e'
    b'{"n":1.0,"n":[99999999999999999999],"\\ud800":"\\ud800"}\x1f\x1fhost\x1fweb\x1f\xff\x1f\xff'
)
PAYLOAD_SEED = b"\2" + encode_records([b"n=1", None], [b"", b"k"], [0, -5], [_HEADERS, []], [0, 1])
KAFKA_PAYLOAD_SEED = b"\1" + kafka_records.encode([(-5, 0, b"k", b"n=1", _HEADERS)])


def check_records(data: bytes) -> None:
    """Sealing and merging keep any records, and derive what the parser finds in them. The byte 0x1e
    separates records, and 0x1f separates a value, a key, and the names and values of headers."""
    batches = Batches()
    for record in data.split(b"\x1e", _RECORDS_MAX - 1):
        value, *rest = record.split(b"\x1f")
        names = [name.decode("utf-8", kafka_records.NAMES_KEPT) for name in rest[1::2]]
        batches.add(
            [value] * _REPEATS,
            rest[:1] * _REPEATS or None,
            headers=[list(zip(names, rest[2::2], strict=False))] * _REPEATS,
            base_timestamp_ms=_TIME_MS,
            attributes=ATTRIBUTE_KAFKA * (len(record) % 2),
        )
    disk = Disk(group_bytes=_GROUP_BYTES[zlib.crc32(data) % 2])
    halves = disk.divided(batches, [len(batches) // 2] if len(batches) > 1 else [])
    merged = disk.rewrite(*map(disk.rewrite, halves))
    assert rows_in(disk.filled(merged)) == rows_in(batches)
    _check_derived(disk, merged)


def check_payload(data: bytes) -> None:
    """A batch with any payload keeps its bytes or its records. The first byte selects the format
    and the record count."""
    count, is_kafka = divmod(sum(data[:1]) % 16, 2)
    batches = Batches().add_payload(data[1:], count + 1, attributes=ATTRIBUTE_KAFKA * is_kafka)
    disk = Disk()
    source = disk.seal(batches)
    filled = disk.filled(source)
    assert filled == batches or rows_in(filled) == rows_in(batches)
    disk.rewrite(source, start_offset=1)


def _check_derived(disk: Disk, source: SealedSource) -> None:
    sealed = disk.open(source)
    columns = field_columns(sealed)
    assert columns
    index = SearchIndex(disk.files.open(source.paths.index), sealed.id)
    for group in range(len(sealed.groups)):
        rows = sealed.read(group, [schema.NANOS, *stored_names(columns)])
        lines = RawLines(sealed.read_lines(group).values, sealed.read_header_sets([group]))
        values = lines.values.to_pylist()
        assert rows[schema.NANOS].to_pylist() == [nanos_of(each, _TIME_MS) for each in values]
        checked = np.arange(0, len(lines), _REPEATS)
        parsed = list(map(lines.line, checked.tolist()))
        for name, cells in from_arrow(columns, pa.table(rows)).columns.items():
            for line, cell in zip(parsed, cells.at(checked), strict=True):
                assert cell in (IRREGULAR, cell_of(LineField(name).read(line))), (name, line.text)
        texts = [[text] for line in parsed for text in islice(line.texts(), _TEXTS_MAX)]
        assert TextLookup(texts).candidates(index, [group]) == [group]
