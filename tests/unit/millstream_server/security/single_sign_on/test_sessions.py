"""A login removes expired and surplus sessions, and no other tokens."""

from unittest.mock import Mock

from millstream_metadata.clock.timeline import ClockJump, Timeline
from millstream_metadata.security_records import changed
from millstream_metadata.security_state import SecurityState, Token
from millstream_server.security.serving.servicer import SecurityServicer
from millstream_server.security.single_sign_on.sessions import (
    SESSIONS_MAX,
    SESSIONS_PER_USER_MAX,
    session_creation,
)

NOW_MS = 1_000_000


def session(user, created_at_ms, expires_at_ms=2 * NOW_MS, *, single_sign_on=True):
    token_id = f"{user}-{created_at_ms}"
    return Token(token_id, user, "", created_at_ms, expires_at_ms, b"", single_sign_on)


def removed_by_a_login_of_alice(*tokens):
    state = SecurityState(tokens={token.token_id: token for token in tokens})
    after = changed(
        state, session_creation(state, "alice", "new", "secret", NOW_MS, 1000, reached_ms=NOW_MS)
    )
    assert after.tokens["new"].single_sign_on
    assert after.tokens["new"].expires_at_ms == NOW_MS + 1000
    return state.tokens.keys() - after.tokens.keys()


def test_expired_sessions_are_removed():
    tokens = (
        session("bob", 1, NOW_MS),
        session("bob", 2),
        session("app", 1, 5, single_sign_on=False),
    )
    assert removed_by_a_login_of_alice(*tokens) == {"bob-1"}


def test_a_users_oldest_session_is_replaced():
    own = [session("alice", number + 1) for number in range(SESSIONS_PER_USER_MAX)]
    assert removed_by_a_login_of_alice(session("bob", 0), *own) == {"alice-1"}


def test_sessions_leave_space_for_other_tokens():
    tokens = [session(f"user{number}", number) for number in range(SESSIONS_MAX)]
    assert removed_by_a_login_of_alice(*tokens) == {"user0-0"}


def test_an_unexplained_clock_jump_deletes_no_token():
    tokens = session("bob", 1), session("app", 1, single_sign_on=False)
    state = SecurityState(tokens={token.token_id: token for token in tokens})
    later_ms = NOW_MS + 365 * 86_400_000

    def removed(timeline):
        clock = Mock(wall_ms=lambda: later_ms)
        servicer = SecurityServicer(Mock(), Mock(), clock, Mock(timeline=lambda: timeline))
        change = session_creation(
            state, "a", "new", "s", later_ms, 1, reached_ms=servicer.reached_ms
        )
        return change.removed_token_ids

    jump = ClockJump(NOW_MS, later_ms, later_ms - NOW_MS, is_unexplained=True)
    assert removed(Timeline(later_ms, (jump,))) == []
    assert removed(Timeline(NOW_MS)) == []  # only this machine's clock is wrong
    assert removed(Timeline(later_ms)) == ["app-1", "bob-1"]
