"""Validates the names of users, and reads or generates their passwords."""

import secrets
import sys
from collections.abc import Iterable
from typing import TYPE_CHECKING

import typer

from millstream.shared.text_files import decode_text
from millstream.shared.wording import similar
from millstream_server.cli.invocation.failures import CommandError, UsageError
from millstream_server.cli.invocation.invocation import Invocation
from millstream_server.cli.invocation.output import Output
from millstream_server.security.serving.limits import password_problem

if TYPE_CHECKING:
    from millstream import Admin

# Far more than the longest password, but it stops the reading of an endless input.
_INPUT_BYTES_MAX = 64 * 1024


def check_name(name: str) -> None:
    """Raise UsageError unless a user with this name can have credentials and ACLs."""
    from millstream_metadata.security.principals import check_user_name
    from millstream_protocol.errors import ServiceError

    try:
        check_user_name(name)
    except ServiceError as error:
        raise UsageError(error.message) from None
    if "*" in name:
        raise UsageError(f"the user name {name!r} must not contain *")


def check_password_name(name: str) -> None:
    """Raise UsageError unless a user with this name can log in with a password."""
    check_name(name)
    if name == "token" or ":" in name:
        raise UsageError(
            f"{name!r} cannot log in with a password: the name must not be 'token' or contain ':'"
        )


def suggest_user(name: str, known: Iterable[str]) -> str:
    """Return advice for a name that is not among the known users."""
    near = similar(name, known)
    return f"did you mean {near[0]!r}?" if near else "`millstream user list` lists the users"


def warn_if_unknown(output: Output, admin: "Admin", name: str) -> None:
    """Warn if a user has neither a password nor a token, because the name may be misspelled."""
    from millstream import MillstreamError
    from millstream_metadata.security.principals import ADMIN_NAME, ANONYMOUS_NAME, WILDCARD

    if name in (ADMIN_NAME, ANONYMOUS_NAME, WILDCARD):
        return
    try:
        known = {user.name for user in admin.list_users()} | {
            token.user for token in admin.list_tokens()
        }
        known.update(user.name for user in admin.list_provider_users())
        accounts = admin.list_provider_accounts()
        known.update(account.name for account in accounts)
    except MillstreamError as error:  # Changing quotas does not imply the permission to list users.
        output.note(f"warning: cannot check that the user {name!r} exists: {error.message}")
        return
    ids = [account.name for account in accounts if account.display_name == name]
    if name not in known and ids:
        output.note(
            f"warning: {name!r} is only the readable name of {ids[0]!r}, so this does not "
            "apply to that user: use the id instead"
        )
    elif name not in known:
        output.note(
            f"warning: {name!r} has no password and no token, so this applies only to a "
            f"certificate or a JWT with that name, or to a future user; {suggest_user(name, known)}"
        )


def check_lockout(invocation: Invocation, admin: "Admin", name: str) -> None:
    """Warn if a new local user may lock out a colleague who has never logged in. The cluster itself
    rejects the names of those who have, which a dry run reports with a CommandError."""
    from millstream.v1.login_service_pb2 import DescribeLoginRequest
    from millstream_server.cli.admin import login_calls

    if "@" not in name and not invocation.dry_run:
        return
    login = login_calls.call(
        invocation.client_config(), login_calls.DESCRIBE_LOGIN, DescribeLoginRequest()
    )
    if not login.single_sign_on:
        return
    if any(account.name == name for account in admin.list_provider_accounts()):
        if invocation.dry_run:
            raise CommandError(f"{name!r} uses single sign-on: choose another name")
        return
    if "@" in name and all(user.name != name for user in admin.list_provider_users()):
        invocation.output.warn(
            f"warning: with a token or a password, {name} cannot use single sign-on"
        )


def warn_if_unknown_group(output: Output, admin: "Admin", name: str) -> None:
    """Warn if no stored user is in a user group, because the name may be misspelled."""
    known = {group for user in admin.list_provider_users() for group in user.groups}
    if name in known:
        return
    by_folded = {group.casefold(): group for group in known}
    near = similar(name.casefold(), by_folded)
    advice = (
        f"did you mean {by_folded[near[0]]!r}?"
        if near
        else "`millstream whoami` shows a user's groups"
    )
    output.note(
        f"note: the cluster knows no member of the user group {name!r} yet. The name must equal a "
        f"value of the claim in jwt.groups.claim; {advice}"
    )


def obtain_password(path: str | None, generate: bool) -> str:
    """Return a generated password, or read one from a file, stdin or a prompt. Raises UsageError
    and OSError."""
    if generate:
        if path is not None:
            raise UsageError("pass either --generate or --password-file, not both")
        return secrets.token_hex(16)
    if path not in (None, "-"):
        with open(path, "rb") as file:
            return _single_line(file.read(_INPUT_BYTES_MAX), path)
    if sys.stdin.isatty():
        return str(typer.prompt("Password", hide_input=True, confirmation_prompt=True, err=True))
    return _single_line(sys.stdin.buffer.read(_INPUT_BYTES_MAX), "stdin")


def _single_line(data: bytes, source: str) -> str:
    try:
        password = decode_text(data).rstrip("\n")
    except ValueError:
        raise UsageError(f"the password in {source} is not UTF-8") from None
    if not password:
        raise UsageError(f"{source} contains no password: provide one, or pass --generate")
    if "\n" in password:
        raise UsageError(f"{source} has several lines, but must contain only the password")
    if problem := password_problem(password):
        raise UsageError(f"{source}: {problem}")
    return password
