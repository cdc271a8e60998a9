"""The checks of ``make campaign NAME=fuzz`` for Kafka requests and batches, and their seed
inputs."""

from contextlib import suppress
from random import Random

from millstream_protocol.errors import ServiceError
from millstream_server.kafka.port.exchange import DirectRoute
from millstream_server.kafka.port.frames import Frames
from millstream_server.kafka.port.routes import Routes
from millstream_server.kafka.protocol.denials import nothing_to_deny
from millstream_server.kafka.protocol.encoding.wire import MalformedRequestError
from millstream_server.runtime.rpc.access import Operation, always
from millstream_server.storage.batches.converted_batches import to_columnar
from tests.fakes.kafka_batches import Sent, changed, kafka_batch, read_by_sdk, taken_in
from tests.fakes.kafka_client import encoded_request
from tests.fakes.kafka_messages import MODULES, RandomMessages
from tests.kafka.schemas import versions

_ROUTES = Routes(
    DirectRoute(module.API, lambda: None, Operation.NONE, always(), nothing_to_deny)
    for module in MODULES.values()
)
_BATCH_HEADER_BYTES = 61
_SEPARATOR = b"|next|"


def check_requests(data):
    """Check the parsers of all requests. Unlike a connection, continue after a malformed
    request."""
    frames = Frames(len(data))
    frames.feed(data)
    while frames.has_request:
        with suppress(MalformedRequestError):
            _ROUTES.read(frames.take_request())


def check_records(data):
    """Give batches a valid checksum, and check that the SDK can read every batch that is
    accepted."""
    for batch in data.split(_SEPARATOR):
        with suppress(ServiceError):
            for taken in taken_in(changed(batch.ljust(_BATCH_HEADER_BYTES))):
                stored, header = taken.data, taken.header
                converted = b"".join(part.data for part in to_columnar(stored, header))
                offsets = [offset for offset, _ in read_by_sdk(converted)]
                assert offsets == list(range(header.record_count))


def good_requests():
    messages = RandomMessages(Random(1), words=("a", "logs"))
    newest = [list(versions(name).values())[-1][0] for name in MODULES]
    encoded = [encoded_request(messages.make(request)[0]) for request in newest]
    return b"".join(len(one).to_bytes(4) + one for one in encoded)


def good_records():
    records = [Sent(bytes(70)), Sent(None, b"key", headers=(("name", b"value"),)), Sent()]
    return _SEPARATOR.join(kafka_batch(records, codec) for codec in range(5))
