"""Lets the leaders in this process behave like those of older releases."""

import pytest

from millstream_server.broker.replication import session_pushes


def send_only_batches(patch: pytest.MonkeyPatch) -> None:
    """Offer no sealed files to followers, and do not tell them where segments begin, like 0.5.0."""
    push_entry = session_pushes.push_entry

    def without_boundary(*arguments, begins_segment, **others):
        return push_entry(*arguments, **others)

    patch.setattr(session_pushes, "push_entry", without_boundary)
    patch.setattr(session_pushes.FollowerCursor, "stops_at_sealed_segment", lambda _: False)


def send_no_horizon(patch: pytest.MonkeyPatch) -> None:
    """Send batches and high watermarks without the compaction horizon, like version 0.6.0."""
    for name in ("push_entry", "progress_entry"):
        encode = getattr(session_pushes, name)

        def without_horizon(*arguments, compaction_horizon, encode=encode, **others):
            return encode(*arguments, **others)

        patch.setattr(session_pushes, name, without_horizon)
