"""Checks requests against limits before the handlers run (invariant 40, bounded resources)."""

from msgspec.structs import replace

from millstream_protocol.errors import Reason, ServiceError
from millstream_server.coordinator.groups.handlers.assignors import ASSIGNORS, DEFAULT_ASSIGNOR
from millstream_server.coordinator.groups.handlers.membership import JoinRequest
from millstream_server.coordinator.groups.handlers.polling_membership import Poll
from millstream_server.coordinator.groups.state.config import CoordinatorConfig
from millstream_server.coordinator.groups.state.records import ClassicMember, MemberMetadata
from millstream_server.coordinator.groups.state.topic_pattern import PatternError, TopicPattern


def _may_name_topic(name: str) -> bool:
    """False if no topic can have a name of this length."""
    return 0 < len(name) <= 249


class GroupAdmission:
    """Checks requests against the limits of one configuration."""

    def __init__(self, config: CoordinatorConfig) -> None:
        self._config = config

    def check_group_id(self, group_id: str, *, allow_empty: bool = False) -> None:
        """Raises ServiceError INVALID_GROUP_ID.

        The empty id was the default of Java's consumer before Kafka 2.2. Kafka therefore allows it
        for committing and fetching offsets, and for describing and deleting the group. That group
        never has members.
        """
        size = len(group_id.encode())
        if size > self._config.id_bytes_max or not (size or allow_empty):
            raise ServiceError(
                Reason.INVALID_GROUP_ID,
                f"the group id has {size} bytes; 1 to {self._config.id_bytes_max} are allowed",
            )

    def check_join(self, request: JoinRequest, *, needs_topics: bool = True) -> JoinRequest:
        """Return the request with defaults filled in and its session timeout clamped to the limits.

        Raises ServiceError INVALID_GROUP_ID, UNSUPPORTED_ASSIGNOR or INVALID_REQUEST.
        """
        self.check_group_id(request.group_id)
        metadata = request.metadata
        self._check_ids(
            member_id=request.member_id,
            instance_id=metadata.instance_id,
            client_id=metadata.client_id,
            rack=metadata.rack,
        )
        assignor = metadata.assignor or DEFAULT_ASSIGNOR
        if assignor not in ASSIGNORS:
            known = ", ".join(sorted(ASSIGNORS))
            raise ServiceError(
                Reason.UNSUPPORTED_ASSIGNOR,
                f"assignor {assignor!r} is not supported; the assignors are {known}",
            )
        if needs_topics and not metadata.topics and not metadata.topic_pattern:
            raise ServiceError(
                Reason.INVALID_REQUEST, "topics: name at least one topic, or set topic_pattern"
            )
        return replace(
            request,
            metadata=replace(
                metadata,
                assignor=assignor,
                topics=self.check_topics(metadata.topics),
                topic_pattern=self.check_pattern(metadata.topic_pattern),
                session_timeout_ms=self._session_timeout_ms(metadata),
                rebalance_timeout_ms=metadata.rebalance_timeout_ms
                or self._config.rebalance_timeout_ms,
            ),
        )

    def check_poll(self, poll: Poll) -> Poll:
        """Return the heartbeat of a Kafka member with its subscription normalized.

        As in Kafka, an invalid topic name is ignored, so that the member can still read its other
        topics. Raises ServiceError INVALID_REGULAR_EXPRESSION.
        """
        if poll.topic_pattern is not None:
            try:
                self.check_pattern(poll.topic_pattern)
            except ServiceError as error:
                raise ServiceError(Reason.INVALID_REGULAR_EXPRESSION, error.message) from None
        if poll.topics is None:
            return poll
        return replace(poll, topics=self.check_topics(tuple(filter(_may_name_topic, poll.topics))))

    def check_polling_join(self, poll: Poll, client: MemberMetadata) -> JoinRequest:
        """Return the join request for a Kafka member's first heartbeat. ``client`` has the fields
        that ``poll`` lacks. Raises the errors of ``check_poll`` and ``check_join``."""
        poll = self.check_poll(poll)
        metadata = replace(
            client,
            instance_id=poll.instance_id,
            topics=poll.topics or (),
            topic_pattern=poll.topic_pattern or "",
        )
        request = JoinRequest(poll.group_id, poll.member_id, poll.member_epoch, metadata)
        # A client that matches a pattern itself may not have found a topic yet.
        return self.check_join(request, needs_topics=False)

    def check_classic_member(self, protocol_type: str, member: ClassicMember) -> ClassicMember:
        """Return the member with its default rebalance timeout filled in. An invalid session
        timeout is rejected rather than clamped, because the response has no field to report a
        change.

        Raises ServiceError INVALID_SESSION_TIMEOUT, INCONSISTENT_GROUP_PROTOCOL or INVALID_REQUEST.
        """
        config, metadata = self._config, member.metadata
        lowest, highest = config.session_timeout_ms_min, config.session_timeout_ms_max
        if not lowest <= metadata.session_timeout_ms <= highest:
            raise ServiceError(
                Reason.INVALID_SESSION_TIMEOUT,
                f"session.timeout.ms is {metadata.session_timeout_ms}, "
                f"but must be between {lowest} and {highest}",
            )
        if not protocol_type or not 0 < len(member.protocols) <= config.protocols_per_member_max:
            raise ServiceError(
                Reason.INCONSISTENT_GROUP_PROTOCOL,
                f"a member needs a protocol type and 1 to {config.protocols_per_member_max} "
                "protocols",
            )
        self._check_ids(
            instance_id=metadata.instance_id,
            client_id=metadata.client_id,
            protocol_type=protocol_type,
        )
        for name, _ in member.protocols:
            self._check_ids(protocol=name)
        timeout_ms = max(0, metadata.rebalance_timeout_ms) or metadata.session_timeout_ms
        return replace(member, metadata=replace(metadata, rebalance_timeout_ms=timeout_ms))

    def check_topics(self, topics: tuple[str, ...]) -> tuple[str, ...]:
        """The topic names, sorted and without duplicates. Raises ServiceError INVALID_REQUEST."""
        if not all(map(_may_name_topic, topics)):
            raise ServiceError(Reason.INVALID_REQUEST, "topics: a name is empty or too long")
        return tuple(sorted(set(topics)))

    def check_pattern(self, pattern: str) -> str:
        """The pattern, if it is valid. Raises ServiceError INVALID_REQUEST."""
        if pattern:
            try:
                TopicPattern(pattern)
            except PatternError as error:
                raise ServiceError(Reason.INVALID_REQUEST, f"topic_pattern: {error}") from None
        return pattern

    def check_offset_count(self, count: int) -> None:
        """Raises ServiceError REQUEST_TOO_LARGE."""
        if count > self._config.offsets_per_commit_max:
            raise ServiceError(
                Reason.REQUEST_TOO_LARGE,
                f"the request has {count} offsets; "
                f"at most {self._config.offsets_per_commit_max} are allowed",
            )

    def _check_ids(self, **ids: str) -> None:
        limit = self._config.id_bytes_max
        for name, text in ids.items():
            if len(text.encode()) > limit:
                raise ServiceError(Reason.INVALID_REQUEST, f"{name}: longer than {limit} bytes")

    def _session_timeout_ms(self, metadata: MemberMetadata) -> int:
        asked = metadata.session_timeout_ms or self._config.session_timeout_ms
        return min(
            max(asked, self._config.session_timeout_ms_min), self._config.session_timeout_ms_max
        )
