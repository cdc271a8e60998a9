"""The steps that all administrative writes share: a deadline, forwarding to the controller, the
audit log, and an error for each part of the request."""

import asyncio
from collections import Counter
from collections.abc import Awaitable, Callable, Hashable, Iterable, Iterator
from contextlib import contextmanager, suppress
from typing import Protocol

from google.protobuf.message import Message

from millstream_metadata.image import Image
from millstream_protocol.errors import Reason, ServiceError
from millstream_protocol.kafka_error_codes import ErrorCode
from millstream_protocol.v1 import controller_service_pb2 as pb
from millstream_server.cluster.config import ClusterConfig
from millstream_server.cluster.fresh_images import FreshImages
from millstream_server.cluster.metadata_plane import MetadataPlane
from millstream_server.cluster.serving.watch_streams import out_of_touch
from millstream_server.kafka.protocol.route import Call
from millstream_server.runtime.rpc.audit import AuditLine


class Change:
    """One administrative request. Each of its parts is translated into the equivalent gRPC request,
    which is called its *twin*."""

    def __init__(self, plane: MetadataPlane, call: Call, timeout_ms: int) -> None:
        self._plane = plane
        self._call = call
        self.caller = call.caller
        self._deadline_s = asyncio.get_running_loop().time() + timeout_ms / 1000

    @property
    def image(self) -> Image:
        """The node's image. Raises ServiceError if it may be too stale to validate a request."""
        self._check_in_touch()
        return self._plane.image

    def audit_line(self, grpc_request: Message) -> AuditLine:
        """Begin the audit line of a part's twin."""
        return self._call.audit_line(grpc_request, self.topic_name)

    async def audited[T](self, grpc_request: Message, work: Callable[[], Awaitable[T]]) -> T:
        """Do the work for one part, and write the audit line of its twin."""
        await asyncio.sleep(0)  # thousands of parts may be rejected without waiting for anything
        return await self._call.audited(grpc_request, work(), self.topic_name)

    async def execute(self, write: pb.ExecuteRequest) -> pb.ExecuteResponse:
        """Forward a write to the controller, and wait until this node's image has it. Raises
        ServiceError."""
        self._check_in_touch()
        response = await self._plane.execute(write, timeout_ms=self.left_ms(), caller=self.caller)
        with suppress(ServiceError):  # the write has succeeded in any case
            await self._plane.wait_for_version(response.version, timeout_ms=self.left_ms())
        return response

    def left_ms(self) -> int:
        """Raises ServiceError TIMED_OUT if no time is left."""
        left_ms = round((self._deadline_s - asyncio.get_running_loop().time()) * 1000)
        if left_ms <= 0:
            raise ServiceError(
                Reason.TIMED_OUT, "the request timed out before this operation started"
            )
        return left_ms

    def topic_name(self, topic_id: bytes) -> str:
        """The name of a topic, or its id in hex."""
        topic = self._plane.image.topics.get(topic_id)
        return topic_id.hex() if topic is None else topic.name

    def _check_in_touch(self) -> None:
        if not self._plane.in_touch():
            # After this error clients look for another node.
            raise ServiceError(Reason.NOT_CONTROLLER, out_of_touch().message)


class Changes:
    """Creates a ``Change`` for each administrative request."""

    def __init__(self, plane: MetadataPlane, images: FreshImages, config: ClusterConfig) -> None:
        self._plane = plane
        self._images = images
        self._timeout_ms_max = config.request_timeout_ms

    async def begin(self, call: Call, timeout_ms: int = 0) -> Change:
        """Refresh the image, so that names resolve to the current topics, and begin a change. A
        request without a timeout gets the maximum, so its client also receives the outcome."""
        await self._images.catch_up()
        most_ms = self._timeout_ms_max
        return Change(self._plane, call, timeout_ms if 0 < timeout_ms < most_ms else most_ms)


class Result(Protocol):
    """The result of one part of the request."""

    error_code: int
    error_message: str | None


@contextmanager
def errors_into(*results: Result) -> Iterator[None]:
    """A ServiceError ends the block and becomes the error of these results."""
    try:
        yield
    except ServiceError as error:
        for result in results:
            result.error_code = error.reason.kafka_code
            result.error_message = error.message
            if exceeds_quota(error):
                result.error_code = ErrorCode.THROTTLING_QUOTA_EXCEEDED


def exceeds_quota(error: ServiceError) -> bool:
    """Return True if a quota of the client has caused the error."""
    return "quota" in error.metadata


def counted[T](parts: Iterable[T], key: Callable[[T], Hashable]) -> list[tuple[T, int]]:
    """Return one part for each key, with the number of parts that have that key."""
    keyed = [(key(part), part) for part in parts]
    counts = Counter(its_key for its_key, _ in keyed)
    return [(part, counts[its_key]) for its_key, part in dict(keyed).items()]


def check_once(count: int, what: str) -> None:
    """Raises ServiceError if a request names something more than once."""
    if count > 1:
        raise ServiceError(Reason.INVALID_REQUEST, f"the request names {what} {count} times")


def check_replica_ids(node_ids: Iterable[int]) -> None:
    """Raises ServiceError for a replica list that the gRPC request cannot represent. The controller
    checks the rest."""
    lowest = min(node_ids, default=None)
    if lowest is None:
        raise ServiceError(
            Reason.INVALID_REPLICA_ASSIGNMENT, "a partition needs at least one replica"
        )
    if lowest < 0:
        raise ServiceError(Reason.INVALID_REPLICA_ASSIGNMENT, f"there is no broker {lowest}")
