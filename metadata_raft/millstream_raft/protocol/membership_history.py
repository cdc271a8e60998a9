"""Derives a node's memberships from its journal and its snapshot.

A membership takes effect as soon as its entry is in the log, before it is committed (Raft thesis
§4.1). Nothing is stored apart from the log, so a restart, a truncation or a new snapshot cannot
leave a membership behind that the log no longer has.
"""

from collections.abc import Sequence

from millstream_raft.membership.members import Membership, membership_in
from millstream_raft.raft_messages import LogEntry


class MembershipHistory:
    """The memberships in one node's log."""

    def __init__(self, formatted_with: Membership) -> None:
        """``formatted_with`` was the committed membership when the folder was formatted. A node
        that replays the log from its start must not act on the older ones."""
        self._formatted_with = formatted_with
        # Oldest first, beginning with the one in the snapshot.
        self._logged: list[Membership] = []
        self._in_snapshot: Membership | None = None
        self._last_read: LogEntry | None = None

    @property
    def latest(self) -> Membership:
        """The membership that is in effect on this node."""
        return self._or_formatted(self._logged[-1] if self._logged else None)

    def at(self, index: int) -> Membership:
        """The newest known membership that is committed if the log is committed up to an index."""
        return self._or_formatted(self.logged_at(index))

    def logged_at(self, index: int) -> Membership | None:
        """The membership for a snapshot up to this index; None if that is the initial one."""
        return next(
            (membership for membership in reversed(self._logged) if membership.index <= index), None
        )

    def follow(self, entries: Sequence[LogEntry], in_snapshot: Membership | None) -> None:
        """Catch up with the journal's entries and the snapshot's membership. Raises ValueError."""
        last = self._last_read
        read = 0 if last is None else last.index - entries[0].index + 1
        # An entry that is still there proves that the entries before it are unchanged.
        is_extended = 0 < read <= len(entries) and entries[read - 1] is last
        if not is_extended or in_snapshot is not self._in_snapshot:
            self._in_snapshot = in_snapshot
            self._logged = [] if in_snapshot is None else [in_snapshot]
            read = 0
        for entry in entries[read:]:
            found = membership_in(entry.command)
            if found is not None and not (self._logged and found.index <= self._logged[-1].index):
                self._logged.append(found)
        self._last_read = entries[-1]

    def _or_formatted(self, logged: Membership | None) -> Membership:
        if logged is None or logged.index < self._formatted_with.index:
            return self._formatted_with
        return logged
