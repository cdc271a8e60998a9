"""The groups of the samples that were stored by version 0.6.0, until they are confirmed."""

from millstream_server.logs.fields.traces.constant_ids import is_constant_id
from millstream_server.logs.fields.traces.ids import TRACEPARENT_NAME
from millstream_server.policies.rewriting.sampling.positions import BY_IDS, Grouping


def unpadded_id(text: str | None) -> str | None:
    """Return an ID as version 0.6.0 normalized it. A trace ID of 64 bits and its padded spelling
    had different positions, so ``normalized_id`` would remove lines that such a sample keeps."""
    return None if not text or is_constant_id(text) else text.lower().replace("-", "")


#: Version 0.6.0 did not read a ``traceparent``.
BY_UNPADDED_IDS = Grouping(
    tuple(field for field in BY_IDS.fields if field.name != TRACEPARENT_NAME), unpadded_id
)
