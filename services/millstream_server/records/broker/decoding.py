"""Has a search worker decode a record, so that a hostile value cannot stall the broker."""

from millstream.record.schema_ids import KEY_SCHEMA_HEADER, VALUE_SCHEMA_HEADER, has_prefix
from millstream.v1.broker_service_pb2 import SubscribedRecord
from millstream.v1.record_service_pb2 import DescribeRecordResponse
from millstream.v1.search_service_pb2 import SearchHit
from millstream_protocol.errors import ServiceError
from millstream_protocol.v1.partition_search_service_pb2 import ScanTask
from millstream_server.search.workers import Workers


async def decode_in_worker(workers: Workers, record: SubscribedRecord) -> SearchHit:
    """Return a hit that has only the decoded parts of a record. Raises ServiceError."""
    has_header = any(one.name in (KEY_SCHEMA_HEADER, VALUE_SCHEMA_HEADER) for one in record.headers)
    if not (has_header or has_prefix(record.key) or has_prefix(record.value)):
        return SearchHit()
    return (await workers.run(ScanTask(record=record))).decoded


async def add_decoded_record(response: DescribeRecordResponse, workers: Workers) -> None:
    """Add the parts of a response's record that name a schema. A search would not find a record of
    an aborted or open transaction."""
    try:
        decoded = await decode_in_worker(workers, response.record)
    except ServiceError as error:
        response.warnings.append(f"The record could not be decoded: {error.message}.")
        return
    if decoded.HasField("decoded_key"):
        response.decoded_key.CopyFrom(decoded.decoded_key)
    if decoded.HasField("decoded_value"):
        response.decoded_value.CopyFrom(decoded.decoded_value)
    response.is_event |= decoded.is_event
