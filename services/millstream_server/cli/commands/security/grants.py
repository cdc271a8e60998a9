"""The options that give the usual permissions, such as --read and --write."""

import shlex
from collections.abc import Sequence
from typing import TYPE_CHECKING, Annotated, Any

import typer

from millstream.shared.wording import counted
from millstream_metadata.security.principals import principals_of_user
from millstream_server.cli.admin.documents import document
from millstream_server.cli.commands.security import acl_output
from millstream_server.cli.commands.security.resources import (
    USER_PREFIX,
    parse_resource,
    parse_resources,
)
from millstream_server.cli.invocation.invocation import Invocation
from millstream_server.cli.invocation.names import (
    complete_group,
    complete_topic,
    complete_transactional_id,
)

if TYPE_CHECKING:
    from millstream import Acl, Admin

_SECTION = "Permissions"
READ = Annotated[
    list[str] | None,
    typer.Option(
        "--read",
        metavar="TOPIC",
        help="Allow searching and consuming a topic, a prefix such as `'shop.*'`, or `@logs` "
        "for all log topics.",
        autocompletion=complete_topic,
        rich_help_panel=_SECTION,
    ),
]
WRITE = Annotated[
    list[str] | None,
    typer.Option(
        "--write",
        metavar="TOPIC",
        help="Allow creating and producing to a topic, a prefix or `@logs`.",
        autocompletion=complete_topic,
        rich_help_panel=_SECTION,
    ),
]
GROUP = Annotated[
    list[str] | None,
    typer.Option(
        "--group",
        metavar="GROUP",
        help="Allow joining a consumer group or a prefix, and committing its offsets.",
        autocompletion=complete_group,
        rich_help_panel=_SECTION,
    ),
]
TRANSACTIONAL_ID = Annotated[
    list[str] | None,
    typer.Option(
        "--transactional-id",
        metavar="ID",
        help="Allow transactions with a transactional ID or a prefix.",
        autocompletion=complete_transactional_id,
        rich_help_panel=_SECTION,
    ),
]
ADMIN = Annotated[
    bool,
    typer.Option(
        "--admin",
        help="Allow all operations on the cluster, and on all topics, groups and transactional "
        "IDs.",
        rich_help_panel=_SECTION,
    ),
]


def granted_acls(
    principal: str,
    read: Sequence[str] | None,
    write: Sequence[str] | None,
    groups: Sequence[str] | None,
    transactional_ids: Sequence[str] | None,
    is_admin: bool,
) -> list["Acl"]:
    """Return the ACLs that the options stand for. Raises UsageError for an invalid pattern."""
    from millstream import Acl

    pairs = [("READ", resource) for resource in parse_resources(read, groups, None, cluster=False)]
    for text in write or ():
        pairs += ((operation, parse_resource("TOPIC", text)) for operation in ("WRITE", "CREATE"))
    pairs += (
        ("WRITE", parse_resource("TRANSACTIONAL_ID", transactional_id))
        for transactional_id in transactional_ids or ()
    )
    if is_admin:
        pairs += (
            ("ALL", resource) for resource in parse_resources(["*"], ["*"], ["*"], cluster=True)
        )
    return [Acl(principal, name, *pair) for name, pair in dict.fromkeys(pairs)]


class Grant:
    """The ACLs that the options give to a user."""

    def __init__(
        self,
        user: str,
        read: Sequence[str] | None,
        write: Sequence[str] | None,
        groups: Sequence[str] | None,
        transactional_ids: Sequence[str] | None,
        is_admin: bool,
    ) -> None:
        """Raises UsageError for an invalid pattern."""
        self._user = user
        self._principal = USER_PREFIX + user
        self._acls = granted_acls(self._principal, read, write, groups, transactional_ids, is_admin)
        #: The ACLs that ``apply`` added, or would add in a dry run.
        self.added: list[Acl] = []
        #: The ACLs for the user and for all users that ``apply`` found.
        self.existing: list[Acl] = []

    def as_document(self) -> dict[str, Any]:
        """Return the fields that describe the ACLs in the result of a command."""
        return {"addedAcls": document(self.added), "existingAcls": document(self.existing)}

    def apply(self, invocation: Invocation, admin: "Admin") -> None:
        """Add and print the ACLs, and warn if they are not what decides the user's access."""
        from millstream import MillstreamError

        output = invocation.output
        try:
            # The server's `existing_grants` omit denials, and a dry run has no such response.
            principals = principals_of_user(self._user)
            self.existing = [acl for acl in admin.list_acls() if acl.principal in principals]
            if not invocation.dry_run:
                admin.create_acls(self._acls)
        except MillstreamError:
            if self._acls and not invocation.dry_run:
                output.note(
                    "the credential was created, but its ACLs may be missing: add them with "
                    "`millstream acl allow`"
                )
            raise
        self.added = [acl for acl in self._acls if acl not in self.existing]
        if self.added:
            verb = "would add" if invocation.dry_run else "added"
            output.note(f"{verb} these ACLs:{acl_output.acl_lines(self.added)}")
        if kept := [acl for acl in self._acls if acl in self.existing]:
            output.note(f"{self._user} already has these permissions:{acl_output.acl_lines(kept)}")
        self._warn(invocation, admin, [acl for acl in self.existing if acl not in self._acls])

    def _other_credentials(self, invocation: Invocation, admin: "Admin") -> int:
        """Count the user's password and tokens, except for the one that was just created."""
        owners = [user.name for user in admin.list_users()]
        owners += (token.user for token in admin.list_tokens())
        return max(0, owners.count(self._user) - (not invocation.dry_run))

    def _warn(self, invocation: Invocation, admin: "Admin", further: Sequence["Acl"]) -> None:
        output, user = invocation.output, self._user
        acl_output.warn_of_mistakes(output, self._acls)
        if self.added and (others := self._other_credentials(invocation, admin)):
            output.note(
                "warning: ACLs belong to the user, so the new ACLs also apply to "
                f"{counted(others, 'other credential')} of {user}; to avoid that, use another "
                "user name"
            )
        decision = admin.check_access(self._principal, "DESCRIBE", "CLUSTER")
        if decision.allowed and decision.acl is None:
            output.warn(f"warning: {user} is a super user, so ACLs do not restrict it")
        elif further:
            output.warn(f"warning: these ACLs also apply to {user}:{acl_output.acl_lines(further)}")
        elif not self._acls:
            output.note(
                f"{user} has no permissions yet; add some with, for example, "
                f"`millstream acl allow {shlex.quote(user)} read --topic @logs`"
            )
        acl_output.warn_if_unauthenticated(output, admin.describe_caller())
        acl_output.warn_if_unenforced(output, decision.authorization_mode)
