"""``python -m tools.benchmarks.kafka_formats``: CPU time for Kafka's messages and batches."""

import io
import statistics
import time
import timeit

from kio.serial import entity_reader, entity_writer

from millstream.record.batch import parse_header, read_frame
from millstream_server.broker.produce import kafka_intake
from millstream_server.broker.produce.validation import parse_batches
from millstream_server.kafka.protocol.messages import produce
from millstream_server.storage.batches.converted_batches import to_columnar, to_kafka
from tests.fakes.kafka_batches import MIB, Sent, kafka_batch, taken_in
from tests.fakes.kafka_client import decoded_response, encoded_request
from tests.fakes.kafka_partitions import Requests
from tools.benchmarks.records import make_records
from tools.figures import print_result

_VERSION = 13
_RECORDS = 5_000


def _median_us(work, number):
    runs = timeit.repeat(work, timer=time.process_time, number=number, repeat=9)
    return statistics.median(runs) / number * 1e6


def messages():
    """Measure reading a Produce request for one partition and writing its response."""
    request = Requests("logs", bytes(range(16))).produce(kafka_batch([Sent()]), version=_VERSION)
    data = encoded_request(request)
    topic = produce.TopicProduceResponse(partition_responses=[produce.PartitionProduceResponse()])
    response = produce.ProduceResponse([topic])

    def ours():
        produce.API.read_request(memoryview(data))
        return b"".join(produce.API.write_response(_VERSION, 1, response))

    _, body = decoded_response(ours()[4:], produce.API.key, _VERSION)
    head = body.__header_schema__(correlation_id=1)
    read_head, read_body = entity_reader(request.__header_schema__), entity_reader(type(request))
    write_head, write_body = entity_writer(type(head)), entity_writer(type(body))

    def kios():
        read_body(data, read_head(data, 0)[1])
        buffer = io.BytesIO()
        write_head(buffer, head)
        write_body(buffer, body)
        return buffer.getvalue()

    return {"request_us": _median_us(ours, 5_000), "request_by_kio_us": _median_us(kios, 5_000)}


def batches():
    """Measure the time per 100-byte record to validate and convert a large batch."""
    keys, values = make_records(_RECORDS, 100)
    sent = kafka_batch(map(Sent, values, keys))
    [stored] = taken_in(sent)
    [part] = to_columnar(stored.data, stored.header)
    columnar = part.data[read_frame(part.data, 0, len(part.data)).batch_start :]

    def check():
        assert kafka_intake.passes_quickly(parse_batches(kafka_intake.wrap(sent)), MIB, None)

    works = {
        "check_us": check,
        "to_columns_us": lambda: to_columnar(stored.data, stored.header),
        "to_kafka_us": lambda: to_kafka(columnar, parse_header(columnar), log_append_time=False),
    }
    return {name: _median_us(work, 10) / _RECORDS for name, work in works.items()}


if __name__ == "__main__":
    print_result({name: round(us, 2) for name, us in (messages() | batches()).items()})
