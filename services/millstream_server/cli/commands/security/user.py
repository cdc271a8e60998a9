"""``millstream user``: create, passwd, delete, unbind, list."""

from collections import Counter
from typing import TYPE_CHECKING, Annotated, Any

import typer

from millstream.shared.wording import counted
from millstream_server.cli.admin.display_names import user_label
from millstream_server.cli.admin.documents import document
from millstream_server.cli.commands.security import grants
from millstream_server.cli.commands.security.acl_output import acl_lines
from millstream_server.cli.commands.security.new_secret import SAVE_TO, NewSecret
from millstream_server.cli.commands.security.resources import USER_PREFIX
from millstream_server.cli.commands.security.users import (
    check_lockout,
    check_name,
    check_password_name,
    obtain_password,
    suggest_user,
)
from millstream_server.cli.invocation.failures import CommandError, UsageError
from millstream_server.cli.invocation.invocation import Invocation
from millstream_server.cli.invocation.names import complete_user
from millstream_server.cli.invocation.output import Column, Table

if TYPE_CHECKING:
    from millstream import Acl, Admin

_USER = Annotated[
    str, typer.Argument(metavar="USER", help="The name of the user.", autocompletion=complete_user)
]
_PASSWORD_FILE = Annotated[
    str | None,
    typer.Option("--password-file", metavar="FILE", help="Read the password from a file."),
]
_GENERATE = Annotated[
    bool, typer.Option("--generate", help="Generate a password, and print it on stdout.")
]
_NAMES_PER_REQUEST = 1000
_COLUMNS = (
    Column("name", "name"),
    Column("password", "hasPassword"),
    Column("tokens", "tokenCount", right=True),
    Column("user groups", "userGroups", wide=True),
    Column("issuer", "issuer", wide=True),
    Column("iterations", "iterations", wide=True),
)


def create(
    invocation: Invocation,
    name: _USER,
    password_file: _PASSWORD_FILE = None,
    generate: _GENERATE = False,
    save_to: SAVE_TO = None,
    read: grants.READ = None,
    write: grants.WRITE = None,
    group: grants.GROUP = None,
    transactional_id: grants.TRANSACTIONAL_ID = None,
    is_admin: grants.ADMIN = False,
) -> None:
    """Create a user with a password.

    The command prompts for the password, or reads it from stdin if that is not a terminal. The
    permission options add ACLs for the user. For example:

        millstream user create alice --read @logs
        millstream user create billing --generate --read orders --group billing
    """
    check_password_name(name)
    grant = grants.Grant(name, read, write, group, transactional_id, is_admin)
    destination = _destination(invocation, generate, save_to)
    with invocation.admin() as admin:
        if name in {user.name for user in admin.list_users()}:
            raise CommandError(
                f"user {name!r} already exists; `millstream user passwd` changes the password, "
                "and `millstream acl allow` adds permissions"
            )
        check_lockout(invocation, admin, name)
        if invocation.dry_run:
            invocation.output.note(f"would create user {name}")
            grant.apply(invocation, admin)
            return
        password = obtain_password(password_file, generate)
        if admin.alter_user(name, password=password):
            invocation.output.note(f"user {name} created")
        else:
            invocation.output.note(
                f"warning: another client has just created {name}; that password is now replaced"
            )
        try:
            grant.apply(invocation, admin)
        finally:
            result = {"name": name, **grant.as_document()}
            _show(invocation, result, password, destination)


def passwd(
    invocation: Invocation,
    name: _USER,
    password_file: _PASSWORD_FILE = None,
    generate: _GENERATE = False,
    save_to: SAVE_TO = None,
) -> None:
    """Change the password of a user.

    The command prompts for the password, or reads it from stdin if that is not a terminal.
    Connections that used the old password lose access. The user's tokens stay valid.
    """
    destination = _destination(invocation, generate, save_to)
    with invocation.admin() as admin:
        known = [user.name for user in admin.list_users()]
        if name not in known:
            raise CommandError(
                f"there is no user {name!r} with a password; {suggest_user(name, known)}"
            )
        if invocation.dry_run:
            invocation.output.note(f"would change the password of {name}")
            return
        password = obtain_password(password_file, generate)
        admin.alter_user(name, password=password)
    invocation.output.note(f"the password of {name} is changed")
    _show(invocation, {"name": name}, password, destination)


def delete(invocation: Invocation, name: _USER) -> None:
    """Delete a user with their password, tokens, sessions, stored groups and grants.

    The user's alert rules, saved searches and dashboards lose their owner, and the rules fail until
    `millstream alert adopt`. Denials and quotas remain, because they also apply to a certificate or
    a JWT with the same name. A name from single sign-on stays bound to its account until
    `millstream user unbind`.
    """
    output = invocation.output
    with invocation.admin() as admin:
        users = _users(admin)
        if name not in users:  # The grants of a name such as `*` are not one user's.
            check_name(name)
        principals = _principals_of(admin, name)
        granted = _grants_of(admin, principals)
        if name not in users and not granted and not _owns_items(admin, USER_PREFIX + name):
            raise CommandError(f"there is no user {name!r}; {suggest_user(name, users)}")
        count = users[name]["tokenCount"] if name in users else 0
        subject = f"user {name}" + (f" and {counted(count, 'token')}" if count else "")
        if granted:
            output.note(f"the grants of {name} are deleted with the user:{acl_lines(granted)}")
        if invocation.dry_run:
            output.note(f"would delete {subject}")
            return
        decision = admin.check_access(USER_PREFIX + name, "DESCRIBE", "CLUSTER")
        is_caller = admin.describe_caller().principal in principals
        invocation.confirm(f"Delete {subject}?")
        revoked = admin.delete_user(name)
        is_incomplete = not is_caller and bool(
            _grants_of(admin, principals) or _owns_items(admin, USER_PREFIX + name)
        )
    output.note(f"deleted {subject}")
    if decision.allowed and decision.acl is None:
        output.warn(f"warning: remove {USER_PREFIX}{name} from super.users on every node")
    if is_incomplete:
        raise CommandError(
            f"a node that is not upgraded yet has kept some items or grants of {name}: "
            "repeat the command when all nodes are upgraded"
        )
    output.show({"name": name, "revokedTokenIds": revoked, "deletedAcls": document(granted)})


def _principals_of(admin: "Admin", name: str) -> set[str]:
    """Return the principal of a user, and those of the other names of the user's account."""
    ids = {bound.name: (bound.issuer, bound.subject) for bound in admin.list_provider_accounts()}
    names = {name, *(other for other in ids if ids[other] == ids.get(name))}
    return {USER_PREFIX + each for each in names}


def _grants_of(admin: "Admin", principals: set[str]) -> list["Acl"]:
    acls = admin.list_acls()
    return [acl for acl in acls if acl.principal in principals and acl.permission == "ALLOW"]


def _owns_items(admin: "Admin", principal: str) -> bool:
    return (
        any(alert.owner == principal for alert in admin.list_alerts())
        or any(search.owner == principal for search in admin.list_saved_searches())
        or any(dashboard.owner == principal for dashboard in admin.list_dashboards())
    )


def unbind(
    invocation: Invocation,
    names: Annotated[
        list[str] | None,
        typer.Argument(metavar="USER", help="The names to release.", autocompletion=complete_user),
    ] = None,
    issuer: Annotated[
        str | None,
        typer.Option(
            "--issuer", metavar="URL", help="Release all names of this former `jwt.issuer`."
        ),
    ] = None,
) -> None:
    """Release user names from their accounts at the identity provider.

    The first single sign-on binds a name to its account. Use this command after an account was
    recreated, or after a change of the provider. It revokes the names' sessions, and suspends their
    alert rules. The next account that logs in with such a name gets its ACLs, rules and dashboards.
    For example:

        millstream user unbind sam@example.com
        millstream user unbind --issuer https://old.example.com/realms/staff
    """
    if bool(names) == (issuer is not None):
        raise UsageError("either name the users, or pass --issuer")
    with invocation.admin() as admin:
        selected = _bound_names(admin, names or [], issuer)
        text = selected[0] if len(selected) == 1 else f"{len(selected)} names"
        if not invocation.dry_run:
            invocation.confirm(
                "The next account that logs in with a released name gets its ACLs, alert rules "
                f"and dashboards. Release {text}?"
            )
            for start in range(0, len(selected), _NAMES_PER_REQUEST):
                admin.unbind_users(selected[start : start + _NAMES_PER_REQUEST])
    invocation.output.note(f"{'would release' if invocation.dry_run else 'released'} {text}")
    invocation.output.show({"names": selected})


def _bound_names(admin: "Admin", names: list[str], issuer: str | None) -> list[str]:
    """Return the given names, or those of an issuer. Raises CommandError unless they are bound."""
    issuers = {account.name: account.issuer for account in admin.list_provider_accounts()}
    for name in names:
        if name not in issuers:
            raise CommandError(
                f"{name!r} is not bound to an account; {suggest_user(name, issuers)}"
            )
    selected = sorted(set(names)) or [name for name in issuers if issuers[name] == issuer]
    if not selected:
        known = ", ".join(sorted(set(issuers.values()))) or "none"
        raise CommandError(f"no name is bound to the issuer {issuer!r}; known issuers: {known}")
    return selected


def list_users(invocation: Invocation) -> None:
    """List the users that have a password or a token, and those of the identity provider."""
    with invocation.admin() as admin:
        users = list(_users(admin).values())
    rows = [user | {"name": _label(user)} for user in users]
    empty = "No users. `millstream user create NAME` creates one."
    invocation.output.show(users, Table(_COLUMNS, rows, empty=empty))


def _label(user: dict[str, Any]) -> str:
    label = user_label(user["name"], user.get("displayName", ""))
    return f"{label} (suspended)" if user.get("suspended") else label


def _users(admin: "Admin") -> dict[str, dict[str, Any]]:
    passwords = {user.name: dict(user.iterations) for user in admin.list_users()}
    tokens = Counter(token.user for token in admin.list_tokens())
    groups = {
        user.name: {"userGroups": list(user.groups), "suspended": not user.expires_at_ms}
        for user in admin.list_provider_users()
    }
    accounts = {account.name: document(account) for account in admin.list_provider_accounts()}
    return {
        name: {
            "name": name,
            "hasPassword": name in passwords,
            "tokenCount": tokens[name],
            "iterations": passwords.get(name),
            **groups.get(name, {}),
            **accounts.get(name, {}),
        }
        for name in sorted({*passwords, *tokens, *groups, *accounts})
    }


def _destination(invocation: Invocation, generate: bool, save_to: str | None) -> NewSecret | None:
    """Return the destination of a generated password, or None if the user provides it."""
    if save_to is not None and not generate:
        raise UsageError("--save-to needs --generate; to read a password, pass --password-file")
    return NewSecret(invocation.output, save_to) if generate else None


def _show(
    invocation: Invocation, result: dict[str, Any], password: str, destination: NewSecret | None
) -> None:
    if destination is not None:
        destination.deliver("password", password, result)
    else:
        invocation.output.show(result)
