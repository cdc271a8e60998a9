"""The state machine of a consumer group member: joins, heartbeats, assignment and commits.

A member with a subscription starts in FINDING_COORDINATOR. It then opens a stream, sends a join and
is JOINING. The response makes it JOINED. If the stream breaks, the member returns to
FINDING_COORDINATOR and keeps its partitions until the session expires by its own clock. That time
is counted from when the last acknowledged heartbeat was *sent* (invariant 25, one owner per
partition). The member loses all partitions when the session expires, when the coordinator fences
it, or when the application has not polled for too long. In the last case it leaves the group, and
is in POLL_TIMED_OUT until the next poll.

A partition is revoked in three steps. First, it disappears from the assignment
(``RevocationBegun``). Then the owner of this object lets the application finish, commits, and calls
``released``. Finally, the member immediately sends a heartbeat without the partition.

The coordinator rejects a subscription that names a forbidden topic. The member then joins without
that topic, and regularly tries to add it again. Joining again causes no rebalance.

This module does no I/O. It receives the monotonic time as ``now_ms``, and ``take`` returns the
effects to carry out.
"""

from collections.abc import Iterable

from millstream._client.offsets import TopicPartition
from millstream._client.retry import DENIAL_PAUSE_MS, is_denial, pause_ms
from millstream._errors import MillstreamError, PermissionDeniedError, UnknownMemberError
from millstream._errors.base import MakeError
from millstream._group.commits import (
    CommitQueue,
    CommitTicket,
    offset_messages,
)
from millstream._group.lease import MemberLease
from millstream._group.outbox import MemberOutbox
from millstream._group.ownership import Ownership, by_topic, from_topics, join_message
from millstream._group.types import (
    FATAL_CODES,
    REJOIN_CODES,
    TRANSITIONS,
    Assigned,
    Denied,
    FindCoordinator,
    GroupConfig,
    GroupEvent,
    GroupState,
    Lost,
    MemberFailed,
    Output,
    Owned,
    RevocationBegun,
)
from millstream.v1 import group_coordinator_service_pb2 as pb

_ACTIVE = (GroupState.FINDING_COORDINATOR, GroupState.JOINING, GroupState.JOINED)
# How long a forbidden topic stays out of the subscription.
_EXCLUSION_MS = 5_000
# How long a member that is not polled stays for its pending commits.
_LAST_COMMIT_MS = 5_000


class GroupSession:
    """The state of one group member."""

    def __init__(self, config: GroupConfig, make_error: MakeError) -> None:
        self.config = config
        self.state = GroupState.IDLE
        self.member_id = ""
        self.member_epoch = 0
        self.commits = CommitQueue(config.backoff_ms, make_error)
        self._ownership = Ownership()
        self._lease = MemberLease(config.session_timeout_ms, config.heartbeat_interval_ms)
        self._subscribed: frozenset[str] = frozenset()
        # The subscribed topics without the forbidden ones, and when to add those again.
        self._topics: frozenset[str] = frozenset()
        self._include_at_ms: int | None = None
        self._pattern = ""
        self._outbox = MemberOutbox()
        self._join_correlation_id = 0
        self._retry_at_ms: int | None = None
        self._attempts = 0
        self._polled_at_ms = 0
        # True if a static member leaves temporarily.
        self._leaves_temporarily = False
        # True while the application waits in a poll.
        self.polling = False
        self._topics_sent: frozenset[str] = frozenset()

    @property
    def owned(self) -> Owned:
        """All partitions that the application may be using."""
        return self._ownership.owned

    # --- called for the application ---------------------------------------------------------------

    def subscribe(self, topics: Iterable[str], pattern: str, now_ms: int) -> None:
        """Join the group, or stay in it, with these topics and those that match the pattern."""
        changed_pattern = pattern != self._pattern
        self._topics = self._subscribed = frozenset(topics)
        self._pattern, self._include_at_ms = pattern, None
        if self.state is GroupState.LEAVING:
            # The coordinator has received the leave, so the new member need not wait for its
            # response.
            self._close_stream()
            self._go(GroupEvent.BROKEN)
        if self.state is GroupState.IDLE:
            self._polled_at_ms = now_ms
            self._go(GroupEvent.SUBSCRIBED)
            self._find_coordinator(now_ms)
        elif self.state is GroupState.JOINED and not changed_pattern and self._topics:
            self._send_heartbeat(now_ms)
        elif self.state in (GroupState.JOINED, GroupState.JOINING):
            # A join has the complete subscription, and joining again loses no partitions.
            self._reconnect(now_ms)

    def polled(self, now_ms: int, *, waiting: bool) -> None:
        """Record that the application has entered a poll (``waiting``) or returned from one."""
        self._polled_at_ms = now_ms
        self.polling = waiting
        if self.state is GroupState.POLL_TIMED_OUT:
            self._go(GroupEvent.POLLED)
            self._find_coordinator(now_ms)

    def released(self, partitions: Iterable[TopicPartition], now_ms: int) -> None:
        """Release revoked partitions, after the application has finished and committed them."""
        self._report({}, self._ownership.release(partitions))
        self._report(*self._ownership.reconcile())
        if self.state is GroupState.JOINED:
            self._send_heartbeat(now_ms)

    def commit(self, ticket: CommitTicket, now_ms: int) -> None:
        """Commit offsets as a member, after all earlier commits."""
        self.commits.add(ticket)
        if self.state in (GroupState.IDLE, GroupState.POLL_TIMED_OUT, GroupState.FAILED):
            self.commits.fail_all(UnknownMemberError("this consumer is not a member of its group"))
        self._send_commit(now_ms)

    def leave(self, now_ms: int, *, for_good: bool) -> None:
        """Leave immediately. A static member's partitions stay reserved unless ``for_good``."""
        if self.state in (GroupState.LEAVING, GroupState.IDLE):
            return
        self._leaves_temporarily = bool(self.config.instance_id) and not for_good
        if self.state is GroupState.JOINED:
            self._send_leave(self.member_id)
        connected = self.state in (GroupState.JOINED, GroupState.JOINING)
        self._retry_at_ms = now_ms + self._lease.session_timeout_ms if connected else None
        self._ownership.drop()
        self.commits.fail_all(UnknownMemberError("this consumer left its group"))
        self._go(GroupEvent.UNSUBSCRIBED)
        self._forget_member()

    # --- called for the network -------------------------------------------------------------------

    def found(self, now_ms: int) -> None:
        """Open a stream to the coordinator that was found, and join the group."""
        if self.state is not GroupState.FINDING_COORDINATOR:
            return
        self._go(GroupEvent.FOUND)
        self._retry_at_ms = None
        self._lease.stream_ended()
        self._outbox.open_stream()
        self._join_correlation_id = self._outbox.send(
            join=join_message(
                self.config,
                self.member_id,
                self.member_epoch,
                self.owned,
                sorted(self._topics),
                self._pattern,
            )
        )
        self._topics_sent = self._topics
        self._lease.sent(self._join_correlation_id, now_ms)

    def not_found(self, error: MillstreamError, now_ms: int) -> None:
        """Handle a failure to find or reach the coordinator."""
        if self.state is GroupState.FINDING_COORDINATOR:
            self._retry_later(error, now_ms)

    def received(self, stream_id: int, response: pb.SessionResponse, now_ms: int) -> None:
        """Process a message from the coordinator."""
        if stream_id != self._outbox.stream_id:
            return
        kind = response.WhichOneof("kind")
        if kind == "left":
            self._close_stream()
            if self.state is GroupState.LEAVING:
                self._go(GroupEvent.LEFT)
        elif self.state is GroupState.JOINING and kind == "joined":
            self._joined(response, now_ms)
        elif self.state is GroupState.LEAVING and kind == "joined":
            # The member left before the join response arrived. Without this, it would keep
            # partitions until its session timed out.
            self._send_leave(response.joined.member_id)
        elif self.state is GroupState.JOINED:
            if kind == "heartbeat_ack":
                # Ignore the response's epoch. It may belong to an assignment that is still in
                # flight, and using it would acknowledge that assignment.
                self._lease.answered(response.correlation_id)
            elif kind == "assignment":
                self._assign(response.assignment, now_ms)
            elif kind == "commit_result":
                results = response.commit_result.results
                owned = self.owned.keys()
                self.commits.answered(
                    response.correlation_id, results, self.member_epoch, owned, now_ms
                )
                self._send_commit(now_ms)

    def broken(self, stream_id: int, error: MillstreamError, now_ms: int) -> None:
        """Handle the failure of the stream."""
        if stream_id != self._outbox.stream_id or self.state not in (
            GroupState.JOINING,
            GroupState.JOINED,
            GroupState.LEAVING,
        ):
            return
        if self.state is GroupState.LEAVING:
            self._go(GroupEvent.BROKEN)
            return
        self._retry_later(error, now_ms)

    def cluster_restored(self, error: MillstreamError, now_ms: int) -> None:
        """After a restore of the cluster, lose all partitions without a commit, and rejoin.

        The member keeps its id, so that it replaces itself if the backup contains it.
        """
        self._lose(error)
        if self.state in (GroupState.JOINED, GroupState.JOINING):
            self._reconnect(now_ms)

    # --- time -------------------------------------------------------------------------------------

    def tick(self, now_ms: int) -> None:
        """Run the timers that are due."""
        self.check_session(now_ms)
        if self.state is GroupState.LEAVING:
            if self._retry_at_ms is not None and now_ms >= self._retry_at_ms:
                self._close_stream()
                self._go(GroupEvent.BROKEN)
            return
        leave_at_ms = self._leave_at_ms()
        if leave_at_ms is not None and now_ms >= leave_at_ms:
            self._leave_unpolled()
        if self.state is GroupState.FINDING_COORDINATOR:
            if self._retry_at_ms is not None and now_ms >= self._retry_at_ms:
                self._retry_at_ms = None
                self._outbox.put(FindCoordinator())
        elif self.state in (GroupState.JOINED, GroupState.JOINING):
            if now_ms >= self._lease.answer_due_ms:
                self._reconnect(now_ms)
            elif self.state is GroupState.JOINED:
                if self._include_at_ms is not None and now_ms >= self._include_at_ms:
                    self._topics, self._include_at_ms = self._subscribed, None
                    self._send_heartbeat(now_ms)
                elif now_ms >= self._lease.heartbeat_at_ms:
                    self._send_heartbeat(now_ms)
                self._send_commit(now_ms)
        if self.commits.expire(now_ms) and self.state is GroupState.JOINED:
            # On a new stream a late response to the expired commit cannot arrive.
            self._reconnect(now_ms)

    def check_session(self, now_ms: int) -> None:
        """Lose all partitions if the session has expired by the local clock.

        This maintains invariant 25 (one owner per partition).
        """
        if self.has_expired(now_ms):
            self._lose(UnknownMemberError("the group session timed out"))
            self._lease.end()
            if self.state in (GroupState.JOINED, GroupState.JOINING):
                self._reconnect(now_ms)

    def has_expired(self, now_ms: int) -> bool:
        """True if the member has a session that has expired by the local clock."""
        end_ms = self._lease.end_ms
        return end_ms is not None and now_ms >= end_ms

    @property
    def poll_due_ms(self) -> int | None:
        """Return when max.poll.interval.ms expires, or None if it does not apply."""
        if self.polling or self.state not in _ACTIVE:
            return None
        return self._polled_at_ms + self.config.poll_interval_ms_max

    @property
    def session_end_ms(self) -> int | None:
        """Return when the session expires unless a heartbeat succeeds, or None."""
        return self._lease.end_ms

    def next_tick_ms(self) -> int | None:
        """Return the time at which ``tick`` must next be called, or None if no timer is needed."""
        times = [self.session_end_ms, self.commits.next_expiry_ms(), self._leave_at_ms()]
        if self.state in (GroupState.FINDING_COORDINATOR, GroupState.LEAVING):
            times.append(self._retry_at_ms)
        if self.state in (GroupState.JOINED, GroupState.JOINING):
            times.append(self._lease.answer_due_ms)
        if self.state is GroupState.JOINED:
            times += [self._lease.heartbeat_at_ms, self.commits.retry_at_ms, self._include_at_ms]
        return min((time for time in times if time is not None), default=None)

    def take(self) -> list[Output]:
        """Return the effects since the last call, in order."""
        return self._outbox.take()

    # --- inside -----------------------------------------------------------------------------------

    def _go(self, event: GroupEvent) -> None:
        following = TRANSITIONS.get((self.state, event))
        if following is None:
            raise AssertionError(f"a member that is {self.state.value} cannot be {event.value}")
        self.state = following

    def _find_coordinator(self, now_ms: int) -> None:
        self._retry_at_ms = now_ms
        self.tick(now_ms)

    def _reconnect(self, now_ms: int) -> None:
        """Close the stream and join again on a new one."""
        self._close_stream()
        self._retry_later(None, now_ms)

    def _retry_later(self, error: MillstreamError | None, now_ms: int) -> None:
        """After a failure, decide whether to retry, when, and with which member id."""
        self._lease.stream_ended()
        self.commits.stream_ended()
        if error is not None and error.code in FATAL_CODES:
            self._refuse(error)
            return
        if error is not None and error.code in REJOIN_CODES:
            self._lose(error)
            self._forget_member()
        self._go(GroupEvent.BROKEN)
        delay_ms = pause_ms(self.config.backoff_ms, self._attempts)
        if isinstance(error, PermissionDeniedError) and is_denial(error):
            delay_ms = self._denied(error, now_ms)
        elif error is None or (error.code in REJOIN_CODES and self._attempts == 0):
            delay_ms = 0
        elif error.retry_after_ms:
            delay_ms = max(delay_ms, error.retry_after_ms)
        self._attempts += 1
        self._retry_at_ms = now_ms + delay_ms

    def _denied(self, error: PermissionDeniedError, now_ms: int) -> int:
        """Leave out the forbidden topic, if possible. Returns the delay before the next join."""
        self._outbox.put(Denied(error))
        topic = error.resource if error.resource_type == "topic" else None
        if topic is not None:
            had_offsets = self.commits.fail_topic(topic, error)
            if topic in self._topics and (self._pattern or len(self._topics) > 1):
                self._topics -= {topic}
                self._include_at_ms = now_ms + _EXCLUSION_MS
                return 0
            if had_offsets:
                return 0
            self._topics, self._include_at_ms = self._subscribed, None
        self.commits.fail_all(error)
        return DENIAL_PAUSE_MS

    def _refuse(self, error: MillstreamError) -> None:
        self._lose(error)
        self._forget_member()
        self.commits.fail_all(error)
        self._go(GroupEvent.REFUSED)
        self._outbox.put(MemberFailed(error))

    def _leave_at_ms(self) -> int | None:
        """Return when the member leaves unless the application polls."""
        due_ms = self.poll_due_ms
        is_committing = self.state is GroupState.JOINED and bool(self.commits)
        return due_ms + _LAST_COMMIT_MS if due_ms is not None and is_committing else due_ms

    def _leave_unpolled(self) -> None:
        """Leave because the application does not poll, so that other members get its partitions."""
        error = UnknownMemberError(
            f"the consumer did not poll for {self.config.poll_interval_ms_max} ms "
            "(max.poll.interval.ms) and has left its group; poll more often or raise the limit"
        )
        if self.state is GroupState.JOINED and self.member_id:
            self._outbox.send(leave=pb.Leave(member_id=self.member_id, poll_interval_exceeded=True))
        self._close_stream()
        self._lose(error)
        self.commits.fail_all(error)
        self._forget_member()
        self._go(GroupEvent.POLL_TIMED_OUT)

    def _joined(self, response: pb.SessionResponse, now_ms: int) -> None:
        if response.correlation_id != self._join_correlation_id:
            return
        joined = response.joined
        self._go(GroupEvent.ANSWERED)
        self._attempts = 0
        self.member_id = joined.member_id
        self.member_epoch = joined.member_epoch
        self._lease.agree(joined.session_timeout_ms, joined.heartbeat_interval_ms, now_ms)
        self._lease.answered(response.correlation_id)
        if self._topics_sent != self._topics:
            self._send_heartbeat(now_ms)
        self._send_commit(now_ms)

    def _assign(self, assignment: pb.Assignment, now_ms: int) -> None:
        self.member_epoch = assignment.member_epoch
        leaving, added = self._ownership.assign(from_topics(assignment.partitions))
        self._report(leaving, added)
        if added:
            self._send_heartbeat(now_ms)
        self._send_commit(now_ms)

    def _report(self, leaving: Owned, added: Owned) -> None:
        if leaving:
            self._outbox.put(RevocationBegun(leaving))
        if added:
            self._outbox.put(Assigned(added))

    def _lose(self, error: MillstreamError) -> None:
        lost = self._ownership.drop()
        if lost:
            self._outbox.put(Lost(lost, error))
        self.commits.fail_all(error)

    def _forget_member(self) -> None:
        self.member_id = ""
        self.member_epoch = 0
        self._lease.end()

    def _send_leave(self, member_id: str) -> None:
        self._outbox.send(leave=pb.Leave(member_id=member_id, temporary=self._leaves_temporarily))

    def _send_heartbeat(self, now_ms: int) -> None:
        changed = self._topics != self._topics_sent
        correlation_id = self._outbox.send(
            heartbeat=pb.Heartbeat(
                member_id=self.member_id,
                member_epoch=self.member_epoch,
                owned=by_topic(self.owned),
                topics=sorted(self._topics) if changed else (),
            )
        )
        self._topics_sent = self._topics
        self._lease.sent(correlation_id, now_ms)

    def _send_commit(self, now_ms: int) -> None:
        if self.state is not GroupState.JOINED:
            return
        ticket = self.commits.next_to_send(now_ms)
        if ticket is None:
            return
        correlation_id = self._outbox.send(
            commit=pb.SessionCommit(
                member_id=self.member_id,
                member_epoch=self.member_epoch,
                offsets=offset_messages(ticket, as_member=True),
            )
        )
        self.commits.sent(correlation_id, self.member_epoch)

    def _close_stream(self) -> None:
        self._outbox.close_stream()
        self._lease.stream_ended()
