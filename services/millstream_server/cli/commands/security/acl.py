"""``millstream acl``: grant, allow, deny, copy, delete, list, check."""

from collections.abc import Sequence
from dataclasses import asdict, replace
from typing import TYPE_CHECKING, Annotated

import typer

from millstream.shared.wording import counted
from millstream_metadata.security.aliases import Aliases, folded
from millstream_metadata.security.principals import EVERYONE, GROUP_PREFIX
from millstream_metadata.security_state import ProviderAccount
from millstream_server.cli.admin.display_names import user_labels
from millstream_server.cli.admin.documents import document
from millstream_server.cli.commands.security import grants
from millstream_server.cli.commands.security.acl_output import (
    acl_lines,
    resource_of,
    show_acls,
    warn_if_unenforced,
    warn_of_mistakes,
)
from millstream_server.cli.commands.security.resources import (
    OPERATIONS,
    USER_PREFIX,
    AclResource,
    check_applies,
    parse_operations,
    parse_principal,
    parse_resources,
    spelled,
)
from millstream_server.cli.commands.security.users import warn_if_unknown, warn_if_unknown_group
from millstream_server.cli.invocation.failures import (
    EXIT_FAILED,
    CommandError,
    Finished,
    UsageError,
)
from millstream_server.cli.invocation.invocation import Invocation
from millstream_server.cli.invocation.names import (
    complete_group,
    complete_topic,
    complete_transactional_id,
    complete_user,
)

if TYPE_CHECKING:
    from millstream import Acl, Admin

_ACLS_PER_REQUEST = 1000


def _complete_operation(incomplete: str) -> list[str]:
    return [
        name for operations in OPERATIONS if (name := spelled([operations])).startswith(incomplete)
    ]


_USER_ARGUMENT = typer.Argument(
    metavar="USER",
    help="The name of a user, `Group:NAME` for a user group of the identity provider, or `'*'` "
    "for all users, including anonymous clients.",
    autocompletion=complete_user,
)
_OPERATION_ARGUMENT = typer.Argument(
    metavar="OPERATION",
    help="`read`, `write`, `create`, `delete`, `alter`, `describe`, `describe-configs`, "
    "`alter-configs`, `idempotent-write` or `all`.",
    autocompletion=_complete_operation,
)
_USER = Annotated[str, _USER_ARGUMENT]
_OPERATIONS = Annotated[list[str], _OPERATION_ARGUMENT]
_TOPICS = Annotated[
    list[str] | None,
    typer.Option(
        "--topic",
        metavar="TOPIC",
        help="A topic, a prefix such as `'logs.*'`, `@logs` for all log topics, or `'*'` for all "
        "topics.",
        autocompletion=complete_topic,
    ),
]
_GROUPS = Annotated[
    list[str] | None,
    typer.Option(
        "--group",
        metavar="GROUP",
        help="A consumer group, a prefix, or `'*'` for all groups.",
        autocompletion=complete_group,
    ),
]
_TRANSACTIONAL_IDS = Annotated[
    list[str] | None,
    typer.Option(
        "--transactional-id",
        metavar="ID",
        help="A transactional ID, a prefix, or `'*'` for all transactional IDs.",
        autocompletion=complete_transactional_id,
    ),
]
_CLUSTER = Annotated[bool, typer.Option("--cluster", help="The cluster.")]
_HOST = Annotated[
    str | None, typer.Option("--host", metavar="ADDRESS", help="The IP address of the client.")
]
_PERMISSION = Annotated[
    str | None,
    typer.Option("--permission", metavar="KIND", help="Only `allow` or only `deny` ACLs."),
]


def grant(
    invocation: Invocation,
    user: _USER,
    read: grants.READ = None,
    write: grants.WRITE = None,
    group: grants.GROUP = None,
    transactional_id: grants.TRANSACTIONAL_ID = None,
    is_admin: grants.ADMIN = False,
) -> None:
    """Give a user or a user group the usual permissions.

    The options add the same ACLs as those of `millstream user create`. For example:

        millstream acl grant Group:shop --read 'logs.shop*'
        millstream acl grant 'Group:Platform Team' --admin
    """
    principal = parse_principal(user)
    wanted = grants.granted_acls(principal, read, write, group, transactional_id, is_admin)
    if not wanted:
        raise UsageError("pass --read, --write, --group, --transactional-id or --admin")
    _create(invocation, principal, wanted)


def allow(
    invocation: Invocation,
    user: _USER,
    operations: _OPERATIONS,
    topics: _TOPICS = None,
    groups: _GROUPS = None,
    transactional_ids: _TRANSACTIONAL_IDS = None,
    cluster: _CLUSTER = False,
    host: _HOST = None,
) -> None:
    """Allow a user operations on topics, groups, transactional IDs or the cluster.

    The command adds an ACL for each operation and resource. Without `--host`, the ACLs apply to
    all addresses. For example:

        millstream acl allow alice read --topic @logs --group 'alice-*'
        millstream acl allow shipper write create --topic 'logs.*'
        millstream acl allow billing write --transactional-id 'billing-*'
        millstream acl allow Group:support read --topic logs.shop
    """
    resources = parse_resources(topics, groups, transactional_ids, cluster)
    _add(invocation, "ALLOW", user, operations, resources, host)


def deny(
    invocation: Invocation,
    user: _USER,
    operations: _OPERATIONS,
    topics: _TOPICS = None,
    groups: _GROUPS = None,
    transactional_ids: _TRANSACTIONAL_IDS = None,
    cluster: _CLUSTER = False,
    host: _HOST = None,
) -> None:
    """Deny a user operations, even if other ACLs allow them.

    An operation that no ACL allows is already denied, so use this command for exceptions. It does
    not affect super users. For example:

        millstream acl deny alice all --topic logs.payments
    """
    resources = parse_resources(topics, groups, transactional_ids, cluster)
    _add(invocation, "DENY", user, operations, resources, host)


def copy(
    invocation: Invocation,
    source: Annotated[
        str,
        typer.Argument(
            metavar="FROM",
            help="The user or `Group:NAME` that has the ACLs.",
            autocompletion=complete_user,
        ),
    ],
    target: Annotated[
        str,
        typer.Argument(
            metavar="TO",
            help="The user or `Group:NAME` that gets them too.",
            autocompletion=complete_user,
        ),
    ],
    permission: _PERMISSION = None,
) -> None:
    """Copy the ACLs of a user or a user group to another name.

    Use it before the identity provider renames a user or a group. The denials are copied first, and
    the original ACLs remain. For example:

        millstream acl copy Group:shop Group:/shop
    """
    from millstream import AclFilter

    original = parse_principal(source)
    principal = parse_principal(target)
    with invocation.admin() as admin:
        found = admin.list_acls(AclFilter(original, permission=permission))
        if permission is None or permission.upper() == "DENY":
            found += _denials_of_aliases(admin, original)
    if not found:
        raise CommandError(f"{original} has no such ACLs; `millstream acl list` lists the ACLs")
    found.sort(key=lambda acl: acl.permission != "DENY")
    copies = dict.fromkeys(replace(acl, principal=principal) for acl in found)
    _create(invocation, principal, list(copies))


def delete(
    invocation: Invocation,
    user: Annotated[str | None, _USER_ARGUMENT] = None,
    operations: Annotated[list[str] | None, _OPERATION_ARGUMENT] = None,
    topics: _TOPICS = None,
    groups: _GROUPS = None,
    transactional_ids: _TRANSACTIONAL_IDS = None,
    cluster: _CLUSTER = False,
    host: _HOST = None,
    permission: _PERMISSION = None,
) -> None:
    """Delete ACLs.

    The command shows the matching ACLs and asks for confirmation. Each argument must equal the
    ACL's value, and an omitted argument matches every value. So `'*'` selects only the ACLs that
    were created with `'*'`. For example:

        millstream acl delete alice
        millstream acl delete shipper create --topic 'logs.*'
    """
    from millstream import AclFilter

    resources = parse_resources(topics, groups, transactional_ids, cluster, is_filter=True)
    if user is None and not resources:
        raise UsageError("name a user, or pass --topic, --group, --transactional-id or --cluster")
    principal = None if user is None else parse_principal(user)
    names = parse_operations(operations or ())
    output = invocation.output
    with invocation.admin() as admin:
        found = [
            acl
            for acl in admin.list_acls(AclFilter(principal, permission=permission, host=host))
            if (not names or acl.operation in names)
            and (not resources or resource_of(acl) in resources)
        ]
        if not found:
            raise CommandError("no ACL matches exactly; `millstream acl list` lists the ACLs")
        count = counted(len(found), "ACL")
        if invocation.dry_run:
            show_acls(output, found)
            output.note(f"would delete {count}")
            return
        if not invocation.assume_yes:
            output.warn(f"These ACLs match:{acl_lines(found)}")
        widens = any(acl.permission == "DENY" for acl in found)
        invocation.confirm(f"{'Deleting a deny ACL can give access. ' * widens}Delete {count}?")
        # Only the confirmed ACLs are deleted. Denials go last, in case a later request fails.
        found.sort(key=lambda acl: acl.permission == "DENY")
        deleted = [
            acl
            for start in range(0, len(found), _ACLS_PER_REQUEST)
            for acl in admin.delete_acls(found[start : start + _ACLS_PER_REQUEST])
        ]
    if invocation.assume_yes or not output.prints_tables:
        show_acls(output, deleted)
    output.note(f"deleted {counted(len(deleted), 'ACL')}")


def list_acls(
    invocation: Invocation,
    user: Annotated[str | None, _USER_ARGUMENT] = None,
    topics: _TOPICS = None,
    groups: _GROUPS = None,
    transactional_ids: _TRANSACTIONAL_IDS = None,
    cluster: _CLUSTER = False,
) -> None:
    """List the ACLs.

    With a user or a resource, the command lists the ACLs that apply to it, including those for all
    users, for the user's stored groups, for matching prefixes and for `@logs`.
    """
    resources = parse_resources(topics, groups, transactional_ids, cluster)
    principal = None if user is None else parse_principal(user)
    with invocation.admin() as admin:
        owners = () if principal is None else _owners(admin, principal)
        inherited = () if principal is None else _denials_of_aliases(admin, principal)
        found = [
            acl
            for acl in (_acls_for(admin, resources) if resources else admin.list_acls())
            if principal is None or acl.principal in owners or acl in inherited
        ]
        mode = admin.describe_caller().authorization_mode
        label = user_labels(invocation.output, admin)
    is_filtered = principal or resources
    empty = "No ACL applies." if is_filtered else "No ACLs. `millstream acl allow` adds one."
    show_acls(invocation.output, found, empty, label)
    warn_if_unenforced(invocation.output, mode)


def check(
    invocation: Invocation,
    user: Annotated[
        str,
        typer.Argument(
            metavar="USER",
            help="The name of a user, `Group:NAME` for any member of a user group, or `ANONYMOUS`.",
            autocompletion=complete_user,
        ),
    ],
    operation: Annotated[
        str,
        typer.Argument(
            metavar="OPERATION",
            help="An operation, such as `read` or `write`.",
            autocompletion=_complete_operation,
        ),
    ],
    topics: Annotated[
        list[str] | None,
        typer.Option(
            "--topic",
            metavar="TOPIC",
            help="A topic, or `@logs` for all log topics.",
            autocompletion=complete_topic,
        ),
    ] = None,
    groups: Annotated[
        list[str] | None,
        typer.Option(
            "--group", metavar="GROUP", help="A consumer group.", autocompletion=complete_group
        ),
    ] = None,
    transactional_ids: Annotated[
        list[str] | None,
        typer.Option(
            "--transactional-id",
            metavar="ID",
            help="A transactional ID.",
            autocompletion=complete_transactional_id,
        ),
    ] = None,
    cluster: _CLUSTER = False,
    host: _HOST = None,
    member_of: Annotated[
        list[str] | None,
        typer.Option(
            "--member-of",
            metavar="NAME",
            help="A user group of the user. Default: the groups that the cluster has stored.",
        ),
    ] = None,
) -> None:
    """Explain whether the ACLs allow a user an operation.

    The exit code is 0 if the ACLs allow the operation on every resource, 1 if they do not, and 2
    after an error. It does not depend on whether the node enforces ACLs. Without `--host`, only the
    ACLs for all addresses are considered. For example:

        millstream acl check alice read --topic logs.shop
    """
    principal = parse_principal(user)
    resources = parse_resources(topics, groups, transactional_ids, cluster)
    name, *others = _applicable([operation], resources)
    if (
        others
        or name == "ALL"
        or principal == EVERYONE
        or any(resource.is_pattern for resource in resources)
    ):
        raise UsageError(
            "check one operation of one user on named resources; `millstream acl list` accepts "
            "patterns"
        )
    output = invocation.output
    user_groups = [group.removeprefix(GROUP_PREFIX) for group in member_of or ()]
    with invocation.admin() as admin:
        owners = _owners(admin, principal, user_groups)
        decisions = [
            admin.check_access(
                principal,
                name,
                resource.type,
                resource.name,
                host=host or "",
                user_groups=user_groups,
            )
            for resource in resources
        ]
        by_host = [
            acl
            for acl in (() if host else _acls_for(admin, resources))
            if acl.host != "*" and acl.principal in owners
        ]
    pairs = list(zip(resources, decisions, strict=True))
    for resource, decision in pairs if output.prints_tables else ():
        verdict = "allowed" if decision else "denied"
        output.line(f"{name} on {resource} is {verdict}: {decision.explanation}")
    output.show(
        [
            {"resourceType": resource.type, "resourceName": resource.name, **document(decision)}
            for resource, decision in pairs
        ]
    )
    if by_host:
        output.note(f"these ACLs are considered only with --host:{acl_lines(by_host)}")
    warn_if_unenforced(output, decisions[0].authorization_mode)
    if not all(decisions):
        raise Finished(EXIT_FAILED)


def _owners(admin: "Admin", principal: str, user_groups: Sequence[str] = ()) -> set[str]:
    """Return the principals whose ACLs apply. The default for the groups is the stored ones."""
    stored = {USER_PREFIX + user.name: user.groups for user in admin.list_provider_users()}
    groups = user_groups or stored.get(principal, ())
    return {principal, EVERYONE, *(GROUP_PREFIX + group for group in groups)}


def _denials_of_aliases(admin: "Admin", principal: str) -> list["Acl"]:
    """Return the denials that apply to a user under another name or spelling."""
    from millstream import AclFilter

    if not principal.startswith(USER_PREFIX):
        return []
    local_users = {token.user for token in admin.list_tokens()}
    local_users -= {user.name for user in admin.list_provider_users()}  # their tokens are sessions
    local_users |= {user.name for user in admin.list_users()}
    accounts = [ProviderAccount(**asdict(account)) for account in admin.list_provider_accounts()]
    aliases = Aliases.of_users(local_users, accounts)
    names = aliases.folded_names(principal.removeprefix(USER_PREFIX))
    return [
        acl
        for acl in admin.list_acls(AclFilter(permission="DENY"))
        if acl.principal != principal and folded(acl.principal.removeprefix(USER_PREFIX)) in names
    ]


def _acls_for(admin: "Admin", resources: Sequence[AclResource]) -> list["Acl"]:
    """Return the ACLs that can apply to any of the resources."""
    from millstream import AclFilter

    acls = admin.list_acls()
    # Only the cluster knows which topics @logs covers.
    matched: set[Acl] = set()
    if any(resource.is_log_topics for resource in (*resources, *map(resource_of, acls))):
        for resource in resources:
            wanted = AclFilter(
                resource_type=resource.type, resource_name=resource.typed_name, pattern_type="MATCH"
            )
            matched.update(admin.list_acls(wanted))
    return [acl for acl in acls if acl in matched or any(map(resource_of(acl).overlaps, resources))]


def _add(
    invocation: Invocation,
    permission: str,
    user: str,
    operations: Sequence[str],
    resources: Sequence[AclResource],
    host: str | None,
) -> None:
    from millstream import Acl

    principal, names = parse_principal(user), _applicable(operations, resources)
    address = _address(host)
    wanted = dict.fromkeys(
        Acl(principal, name, *resource, permission=permission, host=address)
        for resource in resources
        for name in names
    )
    _create(invocation, principal, list(wanted))


def _create(invocation: Invocation, principal: str, wanted: Sequence["Acl"]) -> None:
    from millstream import AclFilter

    output = invocation.output
    with invocation.admin() as admin:
        mode = admin.describe_caller().authorization_mode
        existing = set(admin.list_acls(AclFilter(principal)))
        added = [acl for acl in wanted if acl not in existing]
        if not invocation.dry_run:
            for start in range(0, len(wanted), _ACLS_PER_REQUEST):
                admin.create_acls(wanted[start : start + _ACLS_PER_REQUEST])
        show_acls(output, added, "Nothing to add: the ACLs already exist.")
        if added:
            output.note(
                f"{'would add' if invocation.dry_run else 'added'} {counted(len(added), 'ACL')}"
            )
        if principal.startswith(GROUP_PREFIX):
            warn_if_unknown_group(output, admin, principal.removeprefix(GROUP_PREFIX))
        else:
            warn_if_unknown(output, admin, principal.removeprefix(USER_PREFIX))
    warn_of_mistakes(output, wanted)
    warn_if_unenforced(output, mode)


def _applicable(operations: Sequence[str], resources: Sequence[AclResource]) -> list[str]:
    """Parse operations that must exist for all the resources. Raises UsageError."""
    names = parse_operations(operations)
    if not resources:
        raise UsageError("name a resource with --topic, --group, --transactional-id or --cluster")
    for name in names:
        for resource in resources:
            check_applies(name, resource)
    return names


def _address(host: str | None) -> str:
    from millstream_metadata.security.acls import normalized_host

    try:
        return "*" if host in (None, "*") else normalized_host(host)
    except ValueError:
        raise UsageError(f"--host {host!r} is not a single IP address") from None
