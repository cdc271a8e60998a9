"""``millstream setup server``: installs a secured node as a service."""

import logging
import socket
import time
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING, Annotated

import typer

from millstream_server.cli.commands.alerts.adoption import note_ownerless
from millstream_server.cli.commands.nodes.local.service_layout import (
    NODE_FILE,
    SECURITY,
    SETTINGS_FOLDER,
    STARTING_OVER,
)
from millstream_server.cli.commands.security.grants import Grant, granted_acls
from millstream_server.cli.commands.security.resources import USER_PREFIX
from millstream_server.cli.commands.security.users import obtain_password
from millstream_server.cli.invocation.failures import CommandError, UsageError
from millstream_server.cli.invocation.invocation import Invocation
from millstream_server.cli.invocation.properties import parse_assignments
from millstream_server.cli.invocation.server_extra import require_cryptography, require_server
from millstream_server.installer import systemd
from millstream_server.runtime.network.addresses import split_address

if TYPE_CHECKING:
    from millstream import Admin
    from millstream_server.node.config import NodeConfig

_UNIT = "millstream.service"
_RENEWAL_SERVICE = "millstream-renew.service"
_RENEWAL_TIMER = "millstream-renew.timer"
_FIRST_USER = "admin"
# A file in the data folder, because a deleted user leaves no trace in the cluster.
_HAS_HAD_USERS = "has-had-users"
_START_TIMEOUT_S = 60.0
_CONNECT_TIMEOUT_S = 5.0
_POLL_S = 0.2


def server(
    invocation: Invocation,
    host: Annotated[
        str,
        typer.Argument(
            metavar="HOST",
            help="The DNS name or IP address that browsers and other machines connect to. Only the "
            "first run needs it.",
        ),
    ] = "",
    retention: Annotated[
        str,
        typer.Option(
            "--retention",
            metavar="DURATION",
            help="How long records are kept, such as `30d`. Sets `log.retention.ms`. An "
            "archive needs this option.",
        ),
    ] = "",
    disk_limit: Annotated[
        str,
        typer.Option(
            "--disk-limit",
            metavar="SIZE",
            help="Delete the oldest logs when all topics together exceed this size, such as "
            "`50GB`. Sets `log.retention.disk.bytes`. A limit of 80% of the disk applies too.",
        ),
    ] = "",
    backup: Annotated[
        str,
        typer.Option(
            "--backup",
            metavar="URL",
            help="Back up to this folder or bucket, now and every hour. A bucket's credentials are "
            "copied from the environment to `/etc/default/millstream`.",
        ),
    ] = "",
    certificate: Annotated[
        Path | None,
        typer.Option(
            "--certificate",
            metavar="FILE",
            help="Also serve the console and the API with this certificate chain, such as one from "
            "Let's Encrypt. The command copies it, so repeat the command after each renewal.",
        ),
    ] = None,
    key: Annotated[
        Path | None,
        typer.Option("--key", metavar="FILE", help="The private key of `--certificate`."),
    ] = None,
    https_port: Annotated[
        int | None,
        typer.Option(
            "--https-port",
            metavar="PORT",
            help="The port for `--certificate`. The default is 443.",
            min=1,
            max=65535,
        ),
    ] = None,
    settings: Annotated[
        list[str] | None,
        typer.Option(
            "-X",
            metavar="KEY=VALUE",
            help="Check any node setting, and write it to `node.toml`. If the node cannot read a "
            "file that the setting names, it gets a copy.",
        ),
    ] = None,
) -> None:
    """Install a secured node on this machine, as a systemd service.

    Run this as root. The command creates the account `millstream`, a CA, the secrets and
    `node.toml` in `/etc/millstream`, and the data folder `/var/lib/millstream`. It starts the node,
    and prints the password of a first user, `admin`, unless the cluster has had users or has single
    sign-on. A timer renews the node's certificate.

    You can run it again. It then changes only the settings that you name, and restarts the node
    only if one of them names a file, or if a setting or a bucket's credentials have changed.

        millstream setup server logs.example.org --retention 30d
        millstream setup server --backup s3://backups/logs
    """
    if (certificate is None) != (key is None) or (https_port and not certificate):
        raise UsageError("pass --certificate and --key together, also with --https-port")
    systemd.check_can_install()
    require_server()
    require_cryptography()
    from millstream_server.installer import (
        backups,
        folders,
        installation,
        named_files,
        node_settings,
    )

    # Nothing is written until all arguments have been checked.
    backup_url = backup and backups.checked_backup_url(backup)
    limits = {"log.retention.ms": retention, "log.retention.disk.bytes": disk_limit}
    changes = named_files.with_absolute_paths(parse_assignments(settings or (), "-X"))
    changes |= {name: value for name, value in limits.items() if value}
    previous_text = installation.starting_text(host.lower())
    text, config = installation.with_settings(previous_text, changes)
    if config.archives_with_default_retention:
        _, previous = installation.with_settings(previous_text, {})
        _demand_archive_retention(invocation, is_new_archive=not previous.archive_url)
    if backup_url and not config.backup_overdue_ms and "backup.overdue.ms" not in changes:
        text, config = installation.with_settings(text, {"backup.overdue.ms": backups.OVERDUE})
    https_files = {}
    if certificate and key:
        https_files = installation.read_https_files(certificate, key)
        listener = node_settings.https_settings(config, https_port)
        text, config = installation.with_settings(text, listener)
    files = named_files.checked_files(config, changes)
    is_new = installation.needs_formatting(config)
    if not systemd.has_custom_sandbox(_UNIT):
        installed = installation.installed_config() if NODE_FILE.exists() else None
        folders.check_folders(invocation.output, config, installed, is_new=is_new)
    backups.check_credential_files(backup_url, config)

    if config.restore_from and not SECURITY.ca_path.exists():
        _warn_of_new_ca(invocation)
    installation.install_security(config, https_files)
    if copies := named_files.hand_over(invocation.output, files):
        text, config = installation.with_settings(text, copies)
    if is_new:
        installation.format_node(config)
        backups.share_restored_backup(config)
    installation.write_settings(text)
    if backup_url:
        backups.prepare_folder(invocation.output, backup_url, config)
    systemd.install_unit(_UNIT)
    has_new_credentials = backups.store_credentials(invocation.output, backup_url, config)
    has_new_settings = text != previous_text or any(map(named_files.names_file, changes))
    if is_new or has_new_settings or has_new_credentials:
        systemd.restart(_UNIT)
    systemd.enable(_UNIT)
    systemd.install_unit(_RENEWAL_SERVICE)
    systemd.install_unit(_RENEWAL_TIMER)
    systemd.enable(_RENEWAL_TIMER)
    _wait_for_port(config.node_address)
    _check_logins(invocation, config)
    _report(invocation, config)
    if backup_url:
        backups.schedule_backups(invocation.output, backup_url)


def _demand_archive_retention(invocation: Invocation, *, is_new_archive: bool) -> None:
    """Raise UsageError for a new archive without a retention. An installed one only gets a warning,
    because certificate renewals and upgrades repeat the command."""
    problem = (
        "the default retention also deletes archived records after 7 days, so the archive would "
        "keep nothing longer than the disk: pass --retention, such as 365d, or -1 for no limit"
    )
    if is_new_archive:
        raise UsageError(problem)
    invocation.output.warn(f"warning: {problem}")


def _warn_of_new_ca(invocation: Invocation) -> None:
    invocation.output.warn(
        f"warning: {SETTINGS_FOLDER} of the original server is missing, so this node gets a new CA "
        "and the default settings, without single sign-on. Every machine that ships logs needs a "
        f"new invitation. If you have a copy of that folder, put it back, {STARTING_OVER}"
    )


def _wait_for_port(address: str) -> None:
    """Wait until the node accepts connections. Raises CommandError, at once if the node exits."""
    deadline_s = time.monotonic() + _START_TIMEOUT_S
    while systemd.is_active(_UNIT):
        try:
            socket.create_connection(split_address(address), _CONNECT_TIMEOUT_S).close()
        except OSError as error:
            if time.monotonic() > deadline_s:
                raise CommandError(
                    f"the node runs, but this machine cannot connect to {address} ({error}): check "
                    "the firewall, and that the address belongs to this machine"
                ) from None
            time.sleep(_POLL_S)
        else:
            return
    raise CommandError(f"the node did not start: see `journalctl -u {_UNIT}`")


def _check_logins(invocation: Invocation, config: "NodeConfig") -> None:
    """Create an administrator for the console, unless the cluster has had users or has single
    sign-on. A restore brings its own users, and needs an unused cluster. Warn if existing alert
    rules have no owner."""
    from millstream import MillstreamError

    if not invocation.output.verbosity:  # A node that is still starting is no outage.
        logging.getLogger("millstream.reach").setLevel(logging.ERROR)
    settings = SECURITY.admin_settings(config.node_address)
    as_admin = replace(invocation, properties=settings, timeout_s=_START_TIMEOUT_S)
    try:
        with as_admin.admin() as admin:
            if not (config.restore_from or config.sso_client_id):
                ensure_first_user(as_admin, admin, SETTINGS_FOLDER / config.data_dir)
            note_ownerless(invocation.output, admin)
    except MillstreamError as error:
        raise CommandError(
            f"cannot use the node at {config.node_address} ({error.message}): see `journalctl -u "
            f"{_UNIT}`"
        ) from error


def ensure_first_user(invocation: Invocation, admin: "Admin", data_folder: Path) -> None:
    """Create the first user, unless the cluster has ever had a user."""
    marker = data_folder / _HAS_HAD_USERS
    if marker.exists(follow_symlinks=False):
        return
    if not _shows_users(invocation, admin):
        _create_first_user(invocation, admin)
    marker.touch(exist_ok=False)  # Root must not follow a link in the service's folder.


def _shows_users(invocation: Invocation, admin: "Admin") -> bool:
    """Return True if the cluster shows any trace of a user. The first user's ACLs alone are from an
    interrupted run, because a removed password would have left its name in ``local_names``."""
    from millstream.shared.rpc_method import method_of
    from millstream.v1.security_service_pb2 import ListUsersRequest, ListUsersResponse
    from millstream_server.cli.admin import login_calls

    first_acls = granted_acls(USER_PREFIX + _FIRST_USER, None, None, None, None, is_admin=True)
    if admin.list_tokens() or any(acl not in first_acls for acl in admin.list_acls()):
        return True
    # The SDK does not return the names of former users.
    method = method_of(ListUsersRequest, ListUsersResponse)
    listed = login_calls.call(invocation.client_config(), method, ListUsersRequest())
    return bool(listed.users or listed.provider_users or listed.local_names)


def _create_first_user(invocation: Invocation, admin: "Admin") -> None:
    """The ACLs come first, because a repeated run skips a user that has a password."""
    output = invocation.output
    without_notes = replace(invocation, output=replace(output, quiet=True))
    Grant(_FIRST_USER, None, None, None, None, is_admin=True).apply(without_notes, admin)
    password = obtain_password(None, generate=True)
    admin.alter_user(_FIRST_USER, password=password)
    if output.prints_tables:
        output.line(f"The password of the user {_FIRST_USER}, shown only once: {password}")
    output.show({"name": _FIRST_USER, "password": password})


def _report(invocation: Invocation, config: "NodeConfig") -> None:
    console_url = config.console_url or f"https://{config.node_address}"
    invocation.output.note(
        f"Millstream is up at {config.node_address}, with the settings in {NODE_FILE}.\n"
        f"The console is at {console_url}\n"
        f"The certificate of the node's CA is {SECURITY.ca_path}\n"
        f"Root's commands on this machine log in with {SECURITY.admin_settings_path}\n"
        "To be notified of a full disk, a failed backup or a stuck consumer, run\n"
        "  millstream alert recommend --webhook URL"
    )
