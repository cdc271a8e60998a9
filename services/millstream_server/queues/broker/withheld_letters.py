"""Builds the dead letter of a record that a mask has rejected. No I/O."""

from millstream.record import queue_headers
from millstream.v1.broker_service_pb2 import PublishRecord
from millstream_server.logs.masking.binary import (
    KEY_SCHEMA_NAME,
    VALUE_SCHEMA_NAME,
    is_binary_header,
    is_binary_key,
    is_binary_value,
)

_NOTE = b" [a mask has withheld the binary content]"


def withheld(copy: PublishRecord, original_timestamp_ms: int) -> PublishRecord:
    """Return a dead letter without the parts that are binary in any topic, so that no mask can
    reject it. Its error says so, because every tool shows the error."""
    names = {header.name.encode() for header in copy.headers}
    letter = PublishRecord()
    if copy.HasField("key") and not is_binary_key(copy.key, names, is_log_topic=False):
        letter.key = copy.key
    if copy.HasField("value") and not is_binary_value(copy.value, names, is_log_topic=False):
        letter.value = copy.value
    for header in copy.headers:
        name = header.name.encode()
        if header.name == queue_headers.ERROR:
            letter.headers.add(name=header.name, value=header.value + _NOTE)
        elif not (
            name in (KEY_SCHEMA_NAME, VALUE_SCHEMA_NAME)
            or is_binary_header(name, header.value, is_log_topic=False)
        ):
            letter.headers.append(header)
    letter.headers.add(name=queue_headers.WITHHELD, value=b"%d" % original_timestamp_ms)
    return letter
