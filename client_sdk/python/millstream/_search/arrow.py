"""Converts the hits of a search to Arrow record batches, which all have the same schema."""

import json
from collections.abc import Sequence
from typing import Any

from millstream._fetch.arrow import import_arrow
from millstream._search.results import SearchHit


def hits_schema(*, with_fields: bool = False) -> Any:
    """Return the ``pyarrow.Schema`` of hits. Raises ImportError without pyarrow."""
    arrow = import_arrow()
    text = arrow.string()
    schema = arrow.schema(
        [
            ("topic", text),
            ("partition", arrow.int32()),
            ("offset", arrow.int64()),
            ("timestamp", arrow.timestamp("ms", tz="UTC")),
            ("key", arrow.binary()),
            ("time", arrow.timestamp("us", tz="UTC")),
            ("level", text),
            ("message", text),
            ("logger", text),
            ("service", text),
            ("host", text),
            ("pid", arrow.int64()),
            ("trace_id", text),
            ("span_id", text),
            ("exception", text),
            ("line", text),
            ("headers", arrow.list_(arrow.struct([("name", text), ("value", arrow.binary())]))),
        ]
    )
    return schema.append(arrow.field("fields", text)) if with_fields else schema


def as_batch(hits: Sequence[SearchHit], schema: Any) -> Any:
    """Return one or more hits as a ``pyarrow.RecordBatch`` with the schema of ``hits_schema``."""
    rows = [
        (
            hit.topic,
            hit.partition,
            hit.offset,
            hit.timestamp_ms,
            hit.key,
            *hit.core_fields()[:-1],  # without `other`
            None if hit.value is None else hit.text,
            hit.headers,
        )
        for hit in hits
    ]
    columns = list(zip(*rows, strict=True))
    if "fields" in schema.names:
        columns.append(tuple(json.dumps(hit.parsed_fields(), ensure_ascii=False) for hit in hits))
    return import_arrow().record_batch(columns, schema=schema)
