"""Metadata and DescribeCluster: how clients find nodes, topics and leaders."""

import asyncio
import re
from collections import Counter
from collections.abc import Mapping, Sequence
from contextlib import suppress
from typing import Any, NamedTuple

import structlog
from msgspec.structs import replace

from millstream_metadata.delta import Delta
from millstream_metadata.image import INTERNAL_TOPICS, Image
from millstream_metadata.topics.topic_name import check_topic_name
from millstream_protocol.errors import Reason, ServiceError
from millstream_protocol.kafka_error_codes import ErrorCode
from millstream_server.cluster.config import ClusterConfig
from millstream_server.cluster.dead_nodes import DeadNodes
from millstream_server.cluster.fresh_images import FreshImages
from millstream_server.cluster.metadata_plane import MetadataPlane
from millstream_server.cluster.topic_lookup import auto_create, find_topic, sends_logs
from millstream_server.kafka.admin import listing
from millstream_server.kafka.admin.departures import Departures
from millstream_server.kafka.protocol.encoding.api import Api
from millstream_server.kafka.protocol.encoding.wire import NO_UUID, Pieces
from millstream_server.kafka.protocol.messages import describe_cluster, metadata
from millstream_server.kafka.protocol.operations import authorized_operations
from millstream_server.kafka.protocol.route import Call
from millstream_server.runtime.rpc.access import TOPIC, Access, Operation, ResourceType
from millstream_server.runtime.text.log_topics import LogTopics

_log = structlog.get_logger()
# Longest time that one request spends creating topics. The client asks again for the rest.
_CREATING_S = 2.0
# While the node has no contact with the controller, it disconnects a client after this many
# responses. It is more than clients need to start.
_STALE_ANSWERS_MAX = 4
_COUNTED_CLIENTS_MAX = 10_000
_KEPT_RESPONSES_MAX = 256
_KEPT_BYTES_MAX = 8 * 1024 * 1024
_JAVA_CONSUMER = re.compile(r"console-consumer|consumer-(?!.*producer).*-[0-9]+")
_BROKER_ENDPOINTS = 1
_CONTROLLER_ENDPOINTS = 2

# A topic's name or its id.
_Wanted = str | bytes


class _RequestKey(NamedTuple):
    """The properties of a Metadata request that its response depends on."""

    version: int
    listener: str
    # None means all topics.
    topics: tuple[_Wanted, ...] | None
    topic_operations: bool
    cluster_operations: bool


# The handler of Metadata encodes its response itself, so that it can cache the result.
_METADATA: Api[metadata.MetadataRequest, Any] = metadata.API
ENCODED_METADATA = replace(_METADATA, writers=dict.fromkeys(_METADATA.writers, list.append))


class Discovery:
    """Serves requests from the node's image. Encoded responses are cached until the image changes,
    because after a failure all clients of a topic send the same request at once."""

    def __init__(
        self,
        plane: MetadataPlane,
        images: FreshImages,
        dead_nodes: DeadNodes,
        config: ClusterConfig,
    ) -> None:
        self._config = config
        self._plane = plane
        self._images = images
        self._kept: dict[_RequestKey, bytes] = {}
        self._kept_bytes = 0
        # By the hash of a client's host and id.
        self._stale_answers: Counter[int] = Counter()
        # For each node that was reported to have no listener, the epoch that it had then.
        self._reported: dict[int, int] = {}
        self._departures = Departures(plane, dead_nodes, self._forget)
        plane.subscribe(self._image_changed)

    async def describe_topics(self, request: metadata.MetadataRequest, call: Call) -> bytes:
        """Serve Metadata, and return the encoded response."""
        self._check_in_touch(call)
        request_key = _request_key(request, call)
        access = call.caller.access
        # A response that depends on the caller's permissions is not cached.
        shared = not access.restricted or not (
            request_key.topics is None
            or request_key.topic_operations
            or request_key.cluster_operations
            or call.amendments
        )
        named = (find_topic(self._plane.image, topic) for topic in request_key.topics or ())
        await self._departures.wait_for_successors(list(filter(None, named)), call.version)
        errors: dict[_Wanted, ErrorCode] = {}
        if request_key.topics is None:
            await self._images.catch_up()
        elif request_key not in self._kept:
            errors = await self._find(
                request_key.topics, call, create=request.allow_auto_topic_creation
            )
        if shared and request_key in self._kept:
            return self._kept[request_key]
        if not call.listener:  # ListenerWarnings reports the named listeners
            self._report_missing_listeners()
        response = _response(self._plane.image, request_key, errors, self._departures, access)
        amendments = call.amendments
        call.amendments = ()
        for amend in amendments:
            amend(response)
        pieces: Pieces = []
        metadata.API.writers[call.version](pieces, response)
        encoded = b"".join(pieces)
        if shared and not any(topic.error_code for topic in response.topics):
            self._keep(request_key, encoded)
        return encoded

    async def describe_brokers(
        self, request: describe_cluster.DescribeClusterRequest, call: Call
    ) -> describe_cluster.DescribeClusterResponse:
        """Serve DescribeCluster."""
        self._check_in_touch(call)
        image = self._plane.image
        response = describe_cluster.DescribeClusterResponse(cluster_id=image.cluster_id)
        if request.endpoint_type != _BROKER_ENDPOINTS:
            response.error_code = ErrorCode.UNSUPPORTED_ENDPOINT_TYPE
            if request.endpoint_type == _CONTROLLER_ENDPOINTS:
                response.error_code = ErrorCode.MISMATCHED_ENDPOINT_TYPE
            response.error_message = "only brokers speak Kafka's protocol: use bootstrap.servers"
            return response
        nodes = listing.listed_nodes(
            image, call.listener, with_fenced=request.include_fenced_brokers
        )
        response.controller_id = listing.controller_id(nodes)
        response.brokers = [
            describe_cluster.DescribeClusterBroker(
                broker_id=node.node_id,
                host=node.listener(call.listener).kafka_host,
                port=node.listener(call.listener).kafka_port,
                rack=node.rack or None,
                is_fenced=node.fenced,
            )
            for node in nodes
        ]
        if request.include_cluster_authorized_operations:
            response.cluster_authorized_operations = _cluster_operations(call.caller.access)
        return response

    def _check_in_touch(self, call: Call) -> None:
        """Raises ConnectionAbortedError to send the client to another node, because no error code
        has that effect. The first requests are still served: without a quorum no node has newer
        metadata, and clients must still find the leaders. If a client keeps retrying, this node's
        image is evidently not helping it."""
        image = self._plane.image
        if call.listener and image.version and not listing.listed_nodes(image, call.listener):
            raise ConnectionAbortedError(
                f"no running node has registered the listener {call.listener} yet"
            )
        if self._plane.in_touch():
            self._stale_answers.clear()
            return
        if not listing.listed_nodes(image, call.listener):
            raise ConnectionAbortedError("this node has not joined the cluster yet")
        if len(self._stale_answers) >= _COUNTED_CLIENTS_MAX:
            self._stale_answers.clear()
        client = hash((call.host, call.client_id))
        self._stale_answers[client] += 1
        if self._stale_answers[client] > _STALE_ANSWERS_MAX:
            del self._stale_answers[client]
            raise ConnectionAbortedError(
                "this node has lost contact with the controller, so its metadata may be stale"
            )

    async def _find(
        self, wanted: Sequence[_Wanted], call: Call, *, create: bool
    ) -> dict[_Wanted, ErrorCode]:
        """Get missing topics into the image. Returns errors for the topics that are certain to stay
        missing."""
        if not self._missing(wanted) or not await self._images.catch_up():
            return {}
        errors = {topic: _why_missing(topic) for topic in self._missing(wanted)}
        creatable = [
            str(name)
            for name, code in errors.items()
            if create
            and code == ErrorCode.UNKNOWN_TOPIC_OR_PARTITION
            and name not in INTERNAL_TOPICS
        ]
        logs: list[str] = []
        others: list[str] = []
        for name in creatable:
            is_log = sends_logs(call.caller, name, self._log_topics(call))
            if call.caller.access.denial(TOPIC, name, Operation.CREATE) is None:
                (logs if is_log else others).append(name)
            elif is_log or self._config.auto_create_topics:  # otherwise, CREATE would not help
                errors[name] = ErrorCode.TOPIC_AUTHORIZATION_FAILED
        for names in filter(None, (logs, others)):
            errors.update(dict.fromkeys(names, await self._create(names, call)))
        return errors

    def _log_topics(self, call: Call) -> LogTopics:
        """Return the log topics that this client may create. A Java consumer asks for missing
        topics exactly as a producer does, so only its default client id reveals it."""
        is_consumer = _JAVA_CONSUMER.fullmatch(call.client_id)
        return LogTopics(auto_create=False) if is_consumer else self._config.log_topics

    def _missing(self, wanted: Sequence[_Wanted]) -> list[_Wanted]:
        image = self._plane.image
        return [topic for topic in wanted if find_topic(image, topic) is None]

    async def _create(self, names: Sequence[str], call: Call) -> ErrorCode:
        """Create topics, and return the error for the topics that were not created. They all have
        the same settings, so the first error applies to the rest."""
        try:
            with suppress(TimeoutError):
                async with asyncio.timeout(_CREATING_S):
                    for name in names:
                        await auto_create(self._plane, name, call.caller, self._log_topics(call))
        except ServiceError as error:
            if error.reason == Reason.UNKNOWN_TOPIC or error.reason.startswith("INVALID_"):
                return error.reason.kafka_code
        return ErrorCode.LEADER_NOT_AVAILABLE

    def _report_missing_listeners(self) -> None:
        for node in self._plane.image.nodes.values():
            if not (
                node.kafka_port or node.fenced or self._reported.get(node.node_id) == node.epoch
            ):
                self._reported[node.node_id] = node.epoch
                _log.warning(
                    "Kafka clients cannot reach the partitions and groups of a node",
                    target_node_id=node.node_id,
                    action="restart that node with kafka.listener set",
                )

    def _keep(self, request_key: _RequestKey, encoded: bytes) -> None:
        if len(self._kept) >= _KEPT_RESPONSES_MAX or self._kept_bytes >= _KEPT_BYTES_MAX:
            self._forget()
        self._kept[request_key] = encoded
        self._kept_bytes += len(encoded)

    def _image_changed(self, delta: Delta) -> None:
        self._departures.image_changed(delta)
        if not delta.empty:
            self._forget()

    def _forget(self) -> None:
        self._kept.clear()
        self._kept_bytes = 0


def _request_key(request: metadata.MetadataRequest, call: Call) -> _RequestKey:
    topics: tuple[_Wanted, ...] | None = None
    # Version 0 has no null, and asks for all topics by naming none.
    if request.topics is not None and (request.topics or call.version > 0 or call.amendments):
        topics = tuple(dict.fromkeys(map(wanted_topic, request.topics)))
    return _RequestKey(
        call.version,
        call.listener,
        topics,
        request.include_topic_authorized_operations,
        request.include_cluster_authorized_operations,
    )


def wanted_topic(topic: metadata.MetadataRequestTopic) -> _Wanted:
    """Return the name or the id that selects a topic. The id has precedence."""
    return topic.topic_id if topic.name is None or topic.topic_id != NO_UUID else topic.name


def _why_missing(wanted: _Wanted) -> ErrorCode:
    if not isinstance(wanted, str):
        return ErrorCode.UNKNOWN_TOPIC_ID
    try:
        check_topic_name(wanted)
    except ServiceError:
        return ErrorCode.INVALID_TOPIC_EXCEPTION
    return ErrorCode.UNKNOWN_TOPIC_OR_PARTITION


def _response(
    image: Image,
    request_key: _RequestKey,
    errors: Mapping[_Wanted, ErrorCode],
    departures: Departures,
    access: Access,
) -> metadata.MetadataResponse:
    nodes = listing.listed_nodes(image, request_key.listener)
    listed = {node.node_id for node in nodes}
    online = {node.node_id for node in nodes if not node.log_dir_offline}
    topics = []
    for wanted in sorted(image.topic_ids) if request_key.topics is None else request_key.topics:
        if request_key.topics is None and not access.permits(TOPIC, wanted):
            continue
        topic = find_topic(image, wanted)
        if topic is None:
            # When in doubt, return an error after which clients retry and keep their records.
            found = _missing_topic(wanted, errors.get(wanted, ErrorCode.LEADER_NOT_AVAILABLE))
        else:
            found = listing.listed_topic(topic, listed, online, request_key.version)
        if request_key.topic_operations:
            found.topic_authorized_operations = authorized_operations(
                access, TOPIC, found.name or ""
            )
        topics.append(found)
    named = list(filter(None, (find_topic(image, topic) for topic in request_key.topics or ())))
    nodes += departures.still_listed(image, named, request_key.version, request_key.listener)
    response = metadata.MetadataResponse(
        brokers=[
            metadata.MetadataResponseBroker(
                node_id=node.node_id,
                host=node.listener(request_key.listener).kafka_host,
                port=node.listener(request_key.listener).kafka_port,
                rack=node.rack or None,
            )
            for node in nodes
        ],
        cluster_id=image.cluster_id,
        controller_id=listing.controller_id(nodes),
        topics=topics,
    )
    if request_key.cluster_operations:
        response.cluster_authorized_operations = _cluster_operations(access)
    return response


def _cluster_operations(access: Access) -> int:
    kind = ResourceType.CLUSTER
    return authorized_operations(access, kind) if access.permits(kind, "") else 0


def _missing_topic(wanted: _Wanted, code: ErrorCode) -> metadata.MetadataResponseTopic:
    if isinstance(wanted, str):
        return metadata.MetadataResponseTopic(error_code=code, name=wanted)
    return metadata.MetadataResponseTopic(error_code=code, topic_id=wanted)
