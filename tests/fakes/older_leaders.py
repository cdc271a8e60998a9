"""Lets the leaders in this process behave like those of version 0.5.0."""

import pytest

from millstream_server.broker.replication import session_pushes


def send_only_batches(patch: pytest.MonkeyPatch) -> None:
    """Offer no sealed files to followers, and do not tell them where segments begin."""
    push_entry = session_pushes.push_entry

    def without_boundary(*arguments, begins_segment):
        return push_entry(*arguments)

    patch.setattr(session_pushes, "push_entry", without_boundary)
    patch.setattr(session_pushes.FollowerCursor, "stops_at_sealed_segment", lambda _: False)
