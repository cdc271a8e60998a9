"""Prints ACLs, and warns of ACLs that may have no effect."""

from collections.abc import Sequence
from typing import TYPE_CHECKING

from millstream_server.cli.admin.display_names import UserLabels
from millstream_server.cli.admin.documents import document
from millstream_server.cli.commands.security.resources import AclResource
from millstream_server.cli.invocation.output import Column, Output, Table

if TYPE_CHECKING:
    from millstream import Acl, CallerInfo

_COLUMNS = tuple(
    Column(name, name) for name in ("principal", "permission", "operation", "resource", "host")
)


def resource_of(acl: "Acl") -> AclResource:
    """Return the resource that an ACL applies to."""
    return AclResource(acl.resource_type, acl.resource_name, acl.pattern_type)


def show_acls(
    output: Output, acls: Sequence["Acl"], empty: str = "", label: UserLabels = str
) -> None:
    """Write ACLs as the result of a command."""
    rows = [
        {**document(acl), "principal": label(acl.principal), "resource": str(resource_of(acl))}
        for acl in acls
    ]
    output.show(document(acls), Table(_COLUMNS, rows, empty=empty))


def acl_lines(acls: Sequence["Acl"]) -> str:
    """Return an indented line for each ACL, each after a line break."""
    return "".join(
        f"\n  {acl.permission.lower()} {acl.principal} {acl.operation} on {resource_of(acl)}"
        + ("" if acl.host == "*" else f" from {acl.host}")
        for acl in acls
    )


def warn_of_mistakes(output: Output, acls: Sequence["Acl"]) -> None:
    """Warn once of each resource name that probably does not match what the user meant."""
    for text in dict.fromkeys(resource_of(acl).likely_mistake for acl in acls):
        if text:
            output.note(f"warning: {text}")


def warn_if_unauthenticated(output: Output, caller: "CallerInfo") -> None:
    """Warn if the caller's listener ignores credentials, or does not require them."""
    mode = caller.authentication_mode
    if mode == "off":
        output.note(
            "warning: the listener that this command used does not check credentials "
            "(authentication.mode=off)"
        )
    elif mode == "optional":
        output.note(
            "warning: the listener that this command used also accepts clients without "
            "credentials, as User:ANONYMOUS (authentication.mode=optional)"
        )


def warn_if_unenforced(output: Output, mode: str) -> None:
    """Warn unless the node's ``authorization.mode`` is ``enforce``."""
    if mode != "enforce":
        output.note(
            f"warning: the node does not enforce ACLs (authorization.mode={mode}), so every "
            "client has full access"
        )
