"""The names of principals.

A principal is a user name, however the user has logged in. ACLs write it as ``User:NAME``. An
ACL can also name a *user group* of the identity provider, as ``Group:NAME``. It is unrelated to
consumer groups, which are resources.
"""

from millstream_metadata.security_state import USER_PREFIX
from millstream_protocol.errors import Reason, ServiceError

GROUP_PREFIX = "Group:"
NO_GROUPS: frozenset[str] = frozenset()
#: The name of a caller without credentials in ACLs and quotas.
ANONYMOUS_NAME = "ANONYMOUS"
ANONYMOUS = USER_PREFIX + ANONYMOUS_NAME
#: The user of the token in ``admin.token.file``. It is always a super user.
ADMIN_NAME = "millstream-admin"
#: The user of a call that a node forwards for another node, not for a client. It is a super user.
NODE_NAME = "millstream-node"
#: Stands for all principals, hosts or resources in an ACL.
WILDCARD = "*"
EVERYONE = USER_PREFIX + WILDCARD
TEXT_BYTES_MAX = 255


def principal_text(name: str) -> str:
    """Return ``User:NAME``. The name of an anonymous caller is empty."""
    return USER_PREFIX + (name or ANONYMOUS_NAME)


def principals_of_user(name: str) -> tuple[str, str]:
    """Return the principals whose ACLs a password or a token gets from its user name."""
    return USER_PREFIX + name, EVERYONE


def is_plain_text(text: str) -> bool:
    """Return True if ``check_text`` accepts the text."""
    return text.isprintable() and len(text.encode()) <= TEXT_BYTES_MAX


def check_text(field: str, text: str) -> None:
    """Raise ServiceError INVALID_REQUEST unless the text can be stored and printed."""
    if len(text.encode(errors="replace")) > TEXT_BYTES_MAX:
        raise ServiceError(Reason.INVALID_REQUEST, f"{field} has more than {TEXT_BYTES_MAX} bytes")
    if not text.isprintable():
        raise ServiceError(Reason.INVALID_REQUEST, f"{field} {text!r} has control characters")


def check_user_name(name: str) -> None:
    """Raise ServiceError INVALID_REQUEST unless a credential may identify this user."""
    check_text("the user name", name)
    if not name or name != name.strip():
        problem = "is empty, or begins or ends with a space"
    elif name in (ANONYMOUS_NAME, ADMIN_NAME, NODE_NAME, WILDCARD):
        problem = "is reserved"
    elif name.startswith(USER_PREFIX):
        problem = f"must not begin with {USER_PREFIX!r}"
    else:
        return
    raise ServiceError(Reason.INVALID_REQUEST, f"the user name {name!r} {problem}")
