"""Decides how a login changes the stored sessions and accounts. It does no I/O."""

from millstream.v1.security_service_pb2 import CreateTokenRequest
from millstream_metadata.security_records import ITEMS_MAX, account_message
from millstream_metadata.security_state import ProviderAccount, SecurityState
from millstream_protocol.errors import Reason, ServiceError
from millstream_protocol.v1.metadata_command_pb2 import ChangeSecurity
from millstream_server.security.serving.changes import token_creation

SESSIONS_PER_USER_MAX = 20
#: Sessions count towards the limit on API tokens, and must leave space for the others.
SESSIONS_MAX = ITEMS_MAX // 2
#: A person who keeps changing their name must not use up the cluster's limit on bound names.
NAMES_PER_ACCOUNT_MAX = 20


def own_names(state: SecurityState, account: ProviderAccount) -> set[str]:
    """Return the names under which an account can have sessions and alert rules."""
    names = state.names_of(account) & state.provider_users.keys()
    return names if state.is_bound_to_another(account) else names | {account.name}


def binding(state: SecurityState, account: ProviderAccount) -> ChangeSecurity:
    """Bind the account's name. Every login repeats this, so that its session is stored only if the
    name still belongs to the account. Raises ServiceError."""
    if len(state.names_of(account) | {account.name}) > NAMES_PER_ACCOUNT_MAX:
        raise ServiceError(
            Reason.UNAUTHENTICATED,
            f"this account already has {NAMES_PER_ACCOUNT_MAX} other names: an administrator can "
            "release them with `millstream user unbind`",
        )
    # The sessions from before a name was bound may be those of another account.
    earlier = [] if account.name in state.provider_accounts else state.session_ids({account.name})
    return ChangeSecurity(provider_accounts=[account_message(account)], removed_token_ids=earlier)


def session_creation(
    state: SecurityState,
    user: str,
    token_id: str,
    secret: str,
    now_ms: int,
    lifetime_ms: int,
    *,
    reached_ms: int,
) -> ChangeSecurity:
    """Add a session. Remove those expired by ``reached_ms``, and the oldest beyond the limits."""
    request = CreateTokenRequest(user=user, description="single sign-on", lifetime_ms=lifetime_ms)
    change = token_creation(
        state, request, token_id, secret, now_ms, reached_ms=reached_ms, single_sign_on=True
    )
    removed = {*change.removed_token_ids, *_surplus_sessions(state, user, reached_ms)}
    change.removed_token_ids[:] = sorted(removed)
    return change


def _surplus_sessions(state: SecurityState, user: str, reached_ms: int) -> list[str]:
    sessions = [token for token in state.tokens.values() if token.single_sign_on]
    sessions.sort(key=lambda session: session.created_at_ms, reverse=True)
    surplus = []
    # Both counts include the new session.
    kept_of_user = 1
    kept = 1
    for session in sessions:
        is_own = session.user == user
        is_full = kept >= SESSIONS_MAX or (is_own and kept_of_user >= SESSIONS_PER_USER_MAX)
        if is_full or session.expires_at_ms <= reached_ms:
            surplus.append(session.token_id)
        else:
            kept += 1
            kept_of_user += is_own
    return surplus
