"""Tracks which nodes the active controller considers alive, with one session deadline per node.

This code is pure: the monotonic time is an argument. ``expired`` and ``may_fence_early`` only name
the nodes whose fencing may be *proposed*. A session ends when that command is committed.

States of a session::

    live      ── stream breaks, or none
                 to a new controller ────► suspected
    suspected ── stream opens again ─────► live
    either    ── no heartbeat in time ───► expired, until a heartbeat arrives or it is fenced
"""

from collections.abc import Iterable

from msgspec import Struct


class NodeSession(Struct):
    """The session of one registration."""

    node_id: int
    node_epoch: int
    timeout_ms: int
    deadline_ms: int
    # The node's stream is broken.
    suspected: bool


class NodeSessions:
    """The sessions of all nodes that are registering or not fenced."""

    def __init__(self) -> None:
        self._sessions: dict[int, NodeSession] = {}

    def restart(self, nodes: Iterable[tuple[int, int, int]], now_ms: int) -> None:
        """Start over as a new controller: every live node, given as (node id, epoch, timeout in
        milliseconds), gets its whole timeout.

        They are not suspected: a change of controller breaks every stream (invariant 38, early
        fencing).
        """
        self._sessions = {
            node_id: NodeSession(node_id, epoch, timeout_ms, now_ms + timeout_ms, False)
            for node_id, epoch, timeout_ms in nodes
        }

    def clear(self) -> None:
        """Forget all sessions, because another node became the controller."""
        self._sessions = {}

    def open(self, node_id: int, node_epoch: int, timeout_ms: int, now_ms: int) -> None:
        """A node opened a stream for this registration."""
        self._sessions[node_id] = NodeSession(
            node_id, node_epoch, timeout_ms, now_ms + timeout_ms, False
        )

    def ensure(self, node_id: int, node_epoch: int, timeout_ms: int, now_ms: int) -> None:
        """Open a session for this unfenced registration if it has none."""
        session = self._sessions.get(node_id)
        if session is None or session.node_epoch < node_epoch:
            self.open(node_id, node_epoch, timeout_ms, now_ms)

    def renew(self, node_id: int, node_epoch: int, received_ms: int) -> None:
        """Extend a session for a heartbeat that was received at this time."""
        session = self._sessions.get(node_id)
        if session is not None and session.node_epoch == node_epoch:
            session.deadline_ms = max(session.deadline_ms, received_ms + session.timeout_ms)

    def postpone(self, milliseconds: int) -> None:
        """Extend every deadline after this process was paused for this long. It is safe for a
        session to last longer here than on its node, because the node stops serving first."""
        for session in self._sessions.values():
            session.deadline_ms += milliseconds

    def nodes(self) -> list[tuple[int, int]]:
        """(node id, epoch) of every session."""
        return [(session.node_id, session.node_epoch) for session in self._sessions.values()]

    def suspect(self, node_id: int, node_epoch: int) -> None:
        """Mark a registration as suspected because its stream broke."""
        session = self._sessions.get(node_id)
        if session is not None and session.node_epoch == node_epoch:
            session.suspected = True

    def is_suspected(self, node_id: int, node_epoch: int) -> bool:
        """True while the stream of this registration is broken and its session has not ended."""
        session = self._sessions.get(node_id)
        return session is not None and session.node_epoch == node_epoch and session.suspected

    def end(self, node_id: int, node_epoch: int) -> None:
        """Remove the session of a registration that was fenced or replaced."""
        session = self._sessions.get(node_id)
        if session is not None and session.node_epoch <= node_epoch:
            del self._sessions[node_id]

    def expired(self, now_ms: int) -> list[tuple[int, int]]:
        """(node id, epoch) of the sessions without a heartbeat for their timeout."""
        return [
            (session.node_id, session.node_epoch)
            for session in self._sessions.values()
            if now_ms >= session.deadline_ms
        ]

    def next_deadline_ms(self) -> int | None:
        """When the next session expires if it is not renewed; None without sessions."""
        return min((session.deadline_ms for session in self._sessions.values()), default=None)

    def may_fence_early(self, node_id: int, node_epoch: int) -> bool:
        """True if a suspected node that refuses a direct connection may be fenced before its
        timeout. Fewer than half of all nodes may be suspected at the same time (invariant 38, early
        fencing)."""
        suspected = sum(session.suspected for session in self._sessions.values())
        return self.is_suspected(node_id, node_epoch) and suspected * 2 < len(self._sessions)
