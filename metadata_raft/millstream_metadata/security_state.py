"""The security part of the image, as immutable values."""

from collections.abc import Container, Mapping
from typing import NamedTuple

from msgspec import Struct, field

from millstream.v1 import security_service_pb2 as public

#: The beginning of a principal that names a user.
USER_PREFIX = "User:"
# An arbitrary limit, far above the difference between working clocks.
_POSTDATED_MS = 3_600_000


def is_postdated(stored_ms: int, now_ms: int) -> bool:
    """Return True if a login was dated by a clock that was ahead, which would extend its access."""
    return stored_ms > now_ms + _POSTDATED_MS


class ScramCredential(Struct, frozen=True):
    """The data that verifies a password for one mechanism (RFC 5802)."""

    iterations: int
    salt: bytes
    stored_key: bytes
    server_key: bytes

    def __repr__(self) -> str:
        return f"ScramCredential(iterations={self.iterations})"


class Token(Struct, frozen=True):
    """An API token."""

    token_id: str
    user: str
    description: str
    created_at_ms: int
    # 0 if the token does not expire.
    expires_at_ms: int
    secret_hash: bytes
    # True for a session of single sign-on, which has the groups of its ``ProviderUser``.
    single_sign_on: bool = False


class ProviderUser(Struct, frozen=True):
    """A user of the identity provider. ``millstream.v1.ProviderUser`` describes the fields."""

    name: str
    groups: frozenset[str]
    confirmed_at_ms: int
    expires_at_ms: int

    @property
    def is_suspended(self) -> bool:
        """True if the user's latest login was rejected, or the name was unbound."""
        return self.expires_at_ms == 0


class ProviderAccount(Struct, frozen=True):
    """The account that has a user name. ``millstream.v1.ProviderAccount`` describes the fields."""

    name: str
    issuer: str
    subject: str
    display_name: str = ""

    @property
    def account_id(self) -> tuple[str, str]:
        """The only claims that identify a person (OpenID Connect Core 1.0, section 5.7)."""
        return self.issuer, self.subject


class Acl(NamedTuple):
    """A rule in Kafka's ACL model. ``millstream.v1.Acl`` describes the fields."""

    principal: str
    host: str
    resource_type: public.AclResourceType.ValueType
    resource_name: str
    pattern_type: public.AclPatternType.ValueType
    operation: public.AclOperation.ValueType
    permission: public.AclPermission.ValueType


class AdoptedGrant(NamedTuple):
    """A grant that a source declares. ``millstream.v1.AdoptedGrant`` describes the fields."""

    source: str
    acl: Acl


class QuotaEntity(NamedTuple):
    """The clients that a quota applies to. None means that the entity does not have the part, and
    the empty string selects the default."""

    user: str | None
    client_id: str | None = None


class SecurityState(Struct, frozen=True):
    """All credentials, ACLs and quotas. A change leaves the other fields the same objects."""

    # By user name and mechanism.
    credentials: Mapping[tuple[str, public.ScramMechanism.ValueType], ScramCredential] = field(
        default_factory=dict
    )
    # By id.
    tokens: Mapping[str, Token] = field(default_factory=dict)
    acls: frozenset[Acl] = frozenset()
    # By entity and the name of the limit.
    quotas: Mapping[tuple[QuotaEntity, str], float] = field(default_factory=dict)
    # By name.
    provider_users: Mapping[str, ProviderUser] = field(default_factory=dict)
    # The names that ACLs still have of deleted users, and of the users of client certificates.
    local_names: frozenset[str] = frozenset()
    # By name. They do not expire, because a name's ACLs, rules and dashboards do not either.
    provider_accounts: Mapping[str, ProviderAccount] = field(default_factory=dict)
    # Each of these grants is also in ``acls``.
    adopted_grants: frozenset[AdoptedGrant] = frozenset()

    def has_password(self, user: str) -> bool:
        """Return True if the user has a credential for any mechanism."""
        mechanisms = public.ScramMechanism.values()
        return any((user, mechanism) in self.credentials for mechanism in mechanisms)

    def current_groups(self, user: str, now_ms: int) -> frozenset[str] | None:
        """Return the stored groups of a provider's user, or None if they are unknown or expired."""
        known = self.provider_users.get(user)
        if known is None or is_postdated(known.confirmed_at_ms, now_ms):
            return None
        return known.groups if now_ms < known.expires_at_ms else None

    def is_provider_user(self, user: str) -> bool:
        """Return True if the name is bound to an account at the provider, or has stored groups."""
        return user in self.provider_accounts or user in self.provider_users

    def names_of(self, account: ProviderAccount) -> set[str]:
        """Return all names that are bound to an account."""
        accounts = self.provider_accounts.values()
        return {bound.name for bound in accounts if bound.account_id == account.account_id}

    def other_owner(
        self, name: str, issuer: str, subjects: Container[str] | None
    ) -> ProviderAccount | None:
        """Return the account to which a name is bound, unless it has this issuer and one of these
        subjects. None matches every subject."""
        bound = self.provider_accounts.get(name)
        if bound is None or bound.issuer != issuer:
            return bound
        return None if subjects is None or bound.subject in subjects else bound

    def is_bound_to_another(self, account: ProviderAccount) -> bool:
        """Return True if the account's name belongs to another account."""
        return self.other_owner(account.name, account.issuer, [account.subject]) is not None

    def session_ids(self, users: Container[str]) -> list[str]:
        """Return the sorted ids of these users' sessions."""
        sessions = (token for token in self.tokens.values() if token.single_sign_on)
        return sorted(session.token_id for session in sessions if session.user in users)
