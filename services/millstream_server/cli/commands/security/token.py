"""``millstream token``: create, list, revoke."""

import re
from typing import TYPE_CHECKING, Annotated, Any

import typer

from millstream_server.cli.admin.display_names import user_labels
from millstream_server.cli.admin.documents import document
from millstream_server.cli.commands.security import grants
from millstream_server.cli.commands.security.lifetimes import parse_lifetime_ms, time_text
from millstream_server.cli.commands.security.new_secret import SAVE_TO, NewSecret
from millstream_server.cli.commands.security.users import check_lockout, check_name
from millstream_server.cli.invocation.failures import CommandError, UsageError
from millstream_server.cli.invocation.invocation import Invocation
from millstream_server.cli.invocation.names import complete_token, complete_user
from millstream_server.cli.invocation.output import Column, Table
from millstream_server.cli.invocation.wall_clock import now_ms
from millstream_server.security.authentication.tokens import token_id_of

if TYPE_CHECKING:
    from millstream import TokenInfo

_ID = re.compile(r"[0-9a-f]{16}")
_COLUMNS = (
    Column("id", "tokenId"),
    Column("user", "user"),
    Column("expires", "expires"),
    Column("description", "description"),
    Column("created", "created", wide=True),
)


def create(
    invocation: Invocation,
    user: Annotated[
        str,
        typer.Argument(
            metavar="USER",
            help="The user that the token authenticates as. The user needs no password.",
            autocompletion=complete_user,
        ),
    ],
    expires: Annotated[
        str,
        typer.Option(
            "--expires", metavar="DURATION", help="How long the token is valid, such as `90d`."
        ),
    ] = "never",
    description: Annotated[
        str,
        typer.Option("--description", metavar="TEXT", help="A note for `millstream token list`."),
    ] = "",
    save_to: SAVE_TO = None,
    read: grants.READ = None,
    write: grants.WRITE = None,
    group: grants.GROUP = None,
    transactional_id: grants.TRANSACTIONAL_ID = None,
    is_admin: grants.ADMIN = False,
) -> None:
    """Create an API token, and print its secret.

    Only the secret is printed on stdout, and it cannot be shown again. A token has all permissions
    of its user, and the permission options add ACLs for that user. For example:

        millstream token create shipper --write logs --save-to shipper.token
        millstream token create dashboard --read @logs --expires 90d
    """
    from millstream import MillstreamError

    check_name(user)
    lifetime_ms = None if expires == "never" else parse_lifetime_ms(expires)
    grant = grants.Grant(user, read, write, group, transactional_id, is_admin)
    output = invocation.output
    destination = NewSecret(output, save_to)
    with invocation.admin() as admin:
        check_lockout(invocation, admin, user)
        if invocation.dry_run:
            output.note(f"would create a token for {user}")
            grant.apply(invocation, admin)
            return
        try:
            token = admin.create_token(user, description=description, lifetime_ms=lifetime_ms)
        except MillstreamError as error:
            if error.indeterminate:
                output.note("a token may have been created: check with `millstream token list`")
            raise
        ends_ms = token.info.expires_at_ms
        expiry = f"expires at {time_text(ends_ms)}" if ends_ms else "does not expire"
        output.note(f"token {token.info.token_id} created for {user}; it {expiry}")
        try:
            grant.apply(invocation, admin)
        finally:
            result = {**document(token.info), **grant.as_document()}
            destination.deliver("secret", token.secret, result)


def list_tokens(
    invocation: Invocation,
    user: Annotated[
        str | None,
        typer.Argument(
            metavar="USER", help="List only the tokens of this user.", autocompletion=complete_user
        ),
    ] = None,
) -> None:
    """List the API tokens, without their secrets."""
    with invocation.admin() as admin:
        tokens = [token for token in admin.list_tokens() if user in (None, token.user)]
        label = user_labels(invocation.output, admin)
    empty = f"No tokens. `millstream token create {user or 'USER'}` creates one."
    rows = [_row(token) | {"user": label(token.user)} for token in tokens]
    invocation.output.show(document(tokens), Table(_COLUMNS, rows, empty=empty))


def revoke(
    invocation: Invocation,
    token: Annotated[
        str,
        typer.Argument(
            metavar="ID",
            help="The ID of the token, or a secret that has leaked.",
            autocompletion=complete_token,
        ),
    ],
) -> None:
    """Revoke an API token.

    Connections that use the token lose access.
    """
    token_id = token_id_of(token.strip()) or token
    advice = "`millstream token list` shows the IDs"
    if not _ID.fullmatch(token_id):  # It may be a mistyped secret, so the error omits it.
        raise UsageError(f"the ID of a token has 16 hexadecimal digits; {advice}")
    with invocation.admin() as admin:
        users = {listed.token_id: listed.user for listed in admin.list_tokens()}
        if token_id not in users:
            raise CommandError(f"there is no token {token_id}; {advice}")
        named = f"token {token_id} of {users[token_id]}"
        if invocation.dry_run:
            invocation.output.note(f"would revoke {named}")
            return
        invocation.confirm(f"Revoke {named}?")
        admin.revoke_token(token_id)
    invocation.output.note(f"{named} is revoked")
    invocation.output.show({"tokenId": token_id, "user": users[token_id]})


def _row(token: "TokenInfo") -> dict[str, Any]:
    expires = time_text(token.expires_at_ms)
    if token.expires_at_ms and token.expires_at_ms <= now_ms():
        expires += " (expired)"
    return {**document(token), "expires": expires, "created": time_text(token.created_at_ms)}
