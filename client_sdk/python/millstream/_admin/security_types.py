"""The immutable types of the admin methods for users, tokens, ACLs and quotas.

Operations, resource types, pattern types and permissions have Kafka's names, such as "READ",
"TOPIC", "PREFIXED" and "ALLOW". Arguments may also be in lower case.
"""

from collections.abc import Mapping
from dataclasses import dataclass, field


@dataclass(frozen=True, slots=True)
class CallerInfo:
    """The identity of this client, and the security modes of the node that responded.

    ``method`` is "none", "certificate", "password", "token", "jwt" or "sso". ``user_groups`` are
    the groups from the identity provider, which ACLs name as "Group:NAME". ``display_name`` is a
    readable name if the principal of a session is an id.
    """

    principal: str
    method: str
    super_user: bool
    expires_at_ms: int | None
    authentication_mode: str
    authorization_mode: str
    user_groups: tuple[str, ...] = ()
    display_name: str = ""


@dataclass(frozen=True, slots=True)
class CallerPermissions:
    """The operations that this client may perform, including implied ones such as "DESCRIBE".

    ``any_topic`` and ``any_group`` have the operations that are allowed on at least one possible
    name. ``topics`` and ``groups`` have those of each requested name.
    """

    cluster: frozenset[str]
    any_topic: frozenset[str]
    any_group: frozenset[str]
    topics: Mapping[str, frozenset[str]]
    groups: Mapping[str, frozenset[str]]


@dataclass(frozen=True, slots=True)
class UserInfo:
    """A user with a password. ``iterations`` has the PBKDF2 iterations of each SCRAM mechanism."""

    name: str
    iterations: Mapping[str, int]


@dataclass(frozen=True, slots=True)
class ProviderUserInfo:
    """A user of the identity provider, with the groups that the cluster has stored for the user's
    sessions and alert rules. ``expires_at_ms`` is 0 while the user is suspended."""

    name: str
    groups: tuple[str, ...]
    confirmed_at_ms: int
    expires_at_ms: int


@dataclass(frozen=True, slots=True)
class ProviderAccountInfo:
    """The account at the identity provider to which single sign-on has bound a user name.
    ``display_name`` is a readable name if ``name`` is an id, and otherwise empty."""

    name: str
    issuer: str
    subject: str
    display_name: str


@dataclass(frozen=True, slots=True)
class TokenInfo:
    """An API token, without its secret. ``expires_at_ms`` is None if it does not expire."""

    token_id: str
    user: str
    description: str
    created_at_ms: int
    expires_at_ms: int | None


@dataclass(frozen=True, slots=True)
class CreatedToken:
    """A new API token. Clients pass ``secret`` as ``token``. It cannot be retrieved later.

    ``existing_grants`` are the grants that the token gets from its user name, or from "User:*".
    """

    info: TokenInfo
    secret: str = field(repr=False)
    existing_grants: tuple["Acl", ...] = ()


@dataclass(frozen=True, slots=True)
class Acl:
    """A rule that allows or denies an operation: ``Acl("User:alice", "READ", "TOPIC", "orders")``.

    The cluster needs no ``resource_name``. The literal name "*" stands for all resources of a type,
    and the topic "@logs" for all log topics. The principal "Group:NAME" stands for the members of
    a user group of the identity provider, which is unrelated to the resource type "GROUP".
    """

    principal: str
    operation: str
    resource_type: str
    resource_name: str = ""
    pattern_type: str = "LITERAL"
    permission: str = "ALLOW"
    host: str = "*"


@dataclass(frozen=True, slots=True)
class AclFilter:
    """Selects ACLs. None matches every value.

    The pattern type "MATCH" selects all ACLs that apply to ``resource_name``, including prefixes.
    With the name "@logs", it selects all ACLs that can apply to a log topic.
    """

    principal: str | None = None
    operation: str | None = None
    resource_type: str | None = None
    resource_name: str | None = None
    pattern_type: str | None = None
    permission: str | None = None
    host: str | None = None


@dataclass(frozen=True, slots=True)
class AccessDecision:
    """Whether the ACLs allow an operation. The object is true if they do.

    ``acl`` is the deciding rule. It is None for a super user, and if no ACL applies.
    """

    allowed: bool
    explanation: str
    acl: Acl | None
    authorization_mode: str

    def __bool__(self) -> bool:
        return self.allowed


@dataclass(frozen=True, slots=True)
class QuotaEntity:
    """The clients that a quota applies to. The empty string selects the default."""

    user: str | None = None
    client_id: str | None = None
