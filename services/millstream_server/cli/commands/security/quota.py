"""``millstream quota``: set, unset, list."""

from collections.abc import Mapping
from typing import TYPE_CHECKING, Annotated

import typer

from millstream_server.cli.admin.documents import document
from millstream_server.cli.commands.security.limits import format_limit, parse_key, parse_limit
from millstream_server.cli.commands.security.resources import USER_PREFIX
from millstream_server.cli.commands.security.users import warn_if_unknown
from millstream_server.cli.invocation.failures import CommandError, UsageError
from millstream_server.cli.invocation.invocation import Invocation
from millstream_server.cli.invocation.names import complete_user
from millstream_server.cli.invocation.output import Column, Table

if TYPE_CHECKING:
    from millstream import QuotaEntity

_COLUMNS = (
    Column("user", "user"),
    Column("client id", "clientId"),
    Column("quota", "quota"),
    Column("limit", "limit", right=True),
)
_USER = Annotated[
    str | None,
    typer.Option("--for-user", metavar="USER", help="A user.", autocompletion=complete_user),
]
_DEFAULT_USER = Annotated[
    bool, typer.Option("--default-user", help="Each user that has no such quota of its own.")
]
_CLIENT_ID = Annotated[
    str | None, typer.Option("--client-id", metavar="ID", help="The client ID of Kafka clients.")
]
_DEFAULT_CLIENT_ID = Annotated[
    bool,
    typer.Option("--default-client-id", help="Each client ID that has no such quota of its own."),
]


def _complete_key(incomplete: str) -> list[str]:
    from millstream_metadata.security.quotas import QUOTA_KEYS

    return [key for key in QUOTA_KEYS if key.startswith(incomplete)]


def set_(
    invocation: Invocation,
    limits: Annotated[
        list[str],
        typer.Argument(
            metavar="QUOTA=LIMIT",
            help="The quotas are `producer_byte_rate`, `consumer_byte_rate`, `request_rate`, "
            "`connection_count`, `search_percentage` and `controller_mutation_rate`.",
            autocompletion=_complete_key,
        ),
    ],
    user: _USER = None,
    default_user: _DEFAULT_USER = False,
    client_id: _CLIENT_ID = None,
    default_client_id: _DEFAULT_CLIENT_ID = False,
) -> None:
    """Set quotas for a user, a client ID or a combination of both.

    Each node applies the limits separately. Byte rates accept the units `kB`, `MB` and `GB`
    (powers of 1000) and `KiB`, `MiB` and `GiB` (powers of 1024). For example:

        millstream quota set --for-user shipper producer_byte_rate=1MB/s
        millstream quota set --default-user request_rate=500 search_percentage=50
    """
    entity = _entity(user, default_user, client_id, default_client_id)
    wanted: dict[str, float] = {}
    for item in limits:
        name, equals, text = item.partition("=")
        if not equals:
            raise UsageError(f"{item}: write it as QUOTA=LIMIT, and name a user with --for-user")
        key = parse_key(name)
        if key in wanted:
            raise UsageError(f"{key} is given twice")
        wanted[key] = parse_limit(key, text)
    with invocation.admin() as admin:
        admin.alter_quotas(entity, wanted, validate_only=invocation.dry_run)
        mode = admin.describe_caller().authentication_mode
        _show(invocation, {entity: wanted})
        if invocation.dry_run:
            invocation.output.note("would set these quotas")
        if entity.user and mode != "off":
            warn_if_unknown(invocation.output, admin, entity.user)
    if mode == "off" and entity.user not in (None, "ANONYMOUS"):
        invocation.output.note(
            "warning: the listener that this command used does not check credentials "
            "(authentication.mode=off), so its clients without a certificate count as the user "
            "ANONYMOUS"
        )


def unset(
    invocation: Invocation,
    quotas: Annotated[
        list[str] | None,
        typer.Argument(metavar="QUOTA", help="The quotas to remove.", autocompletion=_complete_key),
    ] = None,
    everything: Annotated[
        bool, typer.Option("--all", help="Remove all quotas of the user or client ID.")
    ] = False,
    user: _USER = None,
    default_user: _DEFAULT_USER = False,
    client_id: _CLIENT_ID = None,
    default_client_id: _DEFAULT_CLIENT_ID = False,
) -> None:
    """Remove quotas.

    A default quota then applies, if there is one. For example:

        millstream quota unset --for-user shipper producer_byte_rate
    """
    entity = _entity(user, default_user, client_id, default_client_id)
    if bool(quotas) == everything:
        raise UsageError("either name the quotas to remove, or pass --all")
    keys = [parse_key(key) for key in quotas or ()]
    with invocation.admin() as admin:
        existing = admin.list_quotas().get(entity, {})
        missing = [key for key in keys if key not in existing]
        if missing or not existing:
            raise CommandError(
                f"this user or client ID has no {missing[0] if missing else 'quotas'}; "
                "`millstream quota list` lists the quotas"
            )
        removed = {key: existing[key] for key in keys or existing}
        admin.alter_quotas(entity, dict.fromkeys(removed), validate_only=invocation.dry_run)
    _show(invocation, {entity: removed})
    invocation.output.note(f"{'would remove' if invocation.dry_run else 'removed'} these quotas")


def list_quotas(invocation: Invocation) -> None:
    """List the quotas."""
    with invocation.admin() as admin:
        _show(invocation, admin.list_quotas())


def _entity(
    user: str | None, default_user: bool, client_id: str | None, default_client_id: bool
) -> "QuotaEntity":
    from millstream import QuotaEntity

    entity = QuotaEntity(
        _part(
            user and user.removeprefix(USER_PREFIX), "--for-user", default_user, "--default-user"
        ),
        _part(client_id, "--client-id", default_client_id, "--default-client-id"),
    )
    if entity == QuotaEntity():
        raise UsageError(
            "pass --for-user, --default-user, --client-id or --default-client-id; --user names "
            "only the user that logs in"
        )
    return entity


def _part(name: str | None, option: str, is_default: bool, default_option: str) -> str | None:
    if name is not None and is_default:
        raise UsageError(f"pass either {option} or {default_option}, not both")
    if name is not None and (not name or "*" in name):
        raise UsageError(f"{option} needs a name without *; for all, pass {default_option}")
    return "" if is_default else name


def _show(invocation: Invocation, quotas: Mapping["QuotaEntity", Mapping[str, float]]) -> None:
    rows = [
        {
            **{
                part: "(default)" if name == "" else name for part, name in document(entity).items()
            },
            "quota": key,
            "limit": format_limit(key, value),
        }
        for entity, limits in quotas.items()
        for key, value in limits.items()
    ]
    result = [{**document(entity), "limits": dict(limits)} for entity, limits in quotas.items()]
    empty = "No quotas. `millstream quota set` sets one."
    invocation.output.show(result, Table(_COLUMNS, rows, empty=empty))
