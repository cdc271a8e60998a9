"""When the stored groups of an identity provider's user change."""

import pytest

from millstream_metadata import security_records
from millstream_metadata.security_records import changed, snapshot_of
from millstream_metadata.security_state import SecurityState
from millstream_protocol.errors import ServiceError
from millstream_server.security.serving.provider_users import confirmation, suspension

LIFETIME_MS = 100_000


def confirmed(state, groups, now_ms, *, user="ann", issued_at_ms=None):
    change = confirmation(
        state, user, frozenset(groups), issued_at_ms, now_ms, LIFETIME_MS, reached_ms=now_ms
    )
    return changed(state, change)


STATE = confirmed(SecurityState(), {"a", "b"}, 1000)


def test_stored_groups_apply_until_they_expire():
    assert STATE.current_groups("ann", 100_999) == {"a", "b"}
    assert STATE.current_groups("ann", 101_000) is None


def test_unchanged_groups_are_written_again_only_once_they_have_aged():
    assert confirmed(STATE, {"a", "b"}, 1500) == STATE
    assert confirmed(STATE, {"a", "b"}, 3000).provider_users["ann"].expires_at_ms == 103_000


def test_an_older_jwt_cannot_bring_back_a_lost_group():
    fewer = confirmed(STATE, {"a"}, 1002)
    assert fewer.current_groups("ann", 1002) == {"a"}
    assert confirmed(fewer, {"a", "b"}, 5000, issued_at_ms=1000) == fewer


def test_a_write_removes_the_users_whose_groups_have_expired():
    assert list(confirmed(STATE, {"a"}, 200_000, user="bob").provider_users) == ["bob"]
    assert confirmed(STATE, {"c"}, 200_000).current_groups("ann", 200_000) == {"c"}


def test_a_snapshot_keeps_the_stored_groups():
    assert changed(SecurityState(), snapshot_of(STATE)) == STATE


def test_the_memberships_of_all_users_are_limited(monkeypatch):
    monkeypatch.setattr(security_records, "MEMBERSHIPS_MAX", 3)
    with pytest.raises(ServiceError, match="at most 3 memberships"):
        confirmed(STATE, {"a", "b"}, 1000, user="bob")


def test_a_suspension_lasts_until_the_provider_names_the_groups_again():
    state = changed(STATE, suspension(STATE, {"ann", "unknown"}, 2000))
    state = confirmed(state, {"a"}, 3000, user="bob")
    assert confirmed(state, {"a"}, 4000, issued_at_ms=1500).current_groups("ann", 4000) is None
    assert confirmed(state, {"a"}, 4000, issued_at_ms=2500).current_groups("ann", 4000) == {"a"}


def test_a_login_on_a_broker_whose_clock_is_behind_still_removes_a_group():
    assert confirmed(STATE, {"a"}, 900).current_groups("ann", 1000) == {"a"}


def test_a_login_during_a_clock_jump_keeps_the_groups_of_other_users():
    change = confirmation(STATE, "bob", frozenset(), 0, 200_000, LIFETIME_MS, reached_ms=2000)
    assert changed(STATE, change).current_groups("ann", 2000) == {"a", "b"}


def test_a_jwt_of_unknown_age_does_not_end_a_suspension():
    state = changed(STATE, suspension(STATE, {"ann"}, 2000))
    assert confirmed(state, {"a"}, 3000, issued_at_ms=0) == state


def test_a_suspension_is_removed_after_the_lifetime_of_groups():
    state = changed(STATE, suspension(STATE, {"ann"}, 2000))
    assert "ann" in confirmed(state, {"a"}, 101_999, user="bob").provider_users
    assert "ann" not in confirmed(state, {"a"}, 102_000, user="bob").provider_users


def test_groups_from_a_clock_that_was_ahead_do_not_apply_and_can_be_replaced():
    state = confirmed(STATE, {"admins"}, 365 * 86_400_000)
    assert state.current_groups("ann", 2000) is None
    assert confirmed(state, {"a"}, 2000, issued_at_ms=1500).current_groups("ann", 2000) == {"a"}
