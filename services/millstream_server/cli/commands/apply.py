"""``millstream cluster apply``: creates and updates the topics, users and ACLs of a file."""

import time
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Annotated

import typer

from millstream_server.cli.admin import gateway
from millstream_server.cli.commands.topic_config import alter_config, note_ineffective
from millstream_server.cli.invocation.failures import CommandError
from millstream_server.cli.invocation.invocation import Invocation
from millstream_server.cli.security import acl_output
from millstream_server.cli.security.resources import USER_PREFIX
from millstream_server.cli.security.users import check_password_name, obtain_password

if TYPE_CHECKING:
    from millstream import Acl, Admin
    from millstream_server.cli.commands.apply_file import DeclaredTopic

# A new cluster returns these until all brokers have registered and its metadata version is raised.
_CODES_WHILE_STARTING = ("INVALID_REPLICATION_FACTOR", "UNSUPPORTED")
_PAUSE_S = 2.0


def apply(
    invocation: Invocation,
    path: Annotated[str, typer.Argument(metavar="FILE", help="A YAML or JSON file.")],
) -> None:
    """Create and update the topics, users and ACLs that a file declares.

    You can run the command repeatedly. It removes no topic, setting, user or ACL that the file
    omits. It waits for up to `--timeout` for a cluster that is still starting. For example:

        topics:
        - name: otlp-logs
          partitions: 6
          settings:
            retention.ms: 2592000000
        users:
        - name: shipper
          passwordFile: shipper.password
        acls:
        - user: shipper
          operations: [write]
          topics: [otlp-logs]

    A topic can also have a `replicationFactor`. An ACL can also have `groups`, `transactionalIds`,
    `host`, `cluster` (true or false) and `permission` (allow or deny). A `passwordFile` is relative
    to the file.
    """
    from millstream import MillstreamError
    from millstream_server.cli.commands.apply_file import parse_declaration

    file = Path(path).absolute()
    declaration = parse_declaration(file.read_bytes(), path)
    acls = list(dict.fromkeys(acl for entry in declaration.acls for acl in entry.expanded()))
    passwords = {}
    for user in declaration.users:
        check_password_name(user.name)
        passwords[user.name] = obtain_password(str(file.parent / user.password_file), False)
    deadline_s = time.monotonic() + invocation.timeout_s
    with invocation.admin() as admin:
        while True:
            try:
                _apply_topics(invocation, admin, declaration.topics)
                # A new user must not be able to log in before its deny ACLs exist.
                if acls or passwords:
                    _apply_acls(invocation, admin, acls, list(passwords))
                    _apply_passwords(invocation, admin, passwords)
                return
            except MillstreamError as error:
                if error.code not in _CODES_WHILE_STARTING or time.monotonic() > deadline_s:
                    raise
                invocation.output.note(f"waiting for the cluster: {error.message}")
                time.sleep(_PAUSE_S)


def _apply_topics(
    invocation: Invocation, admin: "Admin", topics: Sequence["DeclaredTopic"]
) -> None:
    names = {topic.name for topic in topics} & {topic.name for topic in admin.list_topics()}
    found = {topic.name: topic for topic in admin.describe_topics(names)}
    conflicts = [
        text
        for topic in topics
        if topic.name in found
        for text in topic.conflicts(found[topic.name])
    ]
    if conflicts:
        raise CommandError("; ".join(conflicts))
    for topic in topics:
        name, existing = topic.name, found.get(topic.name)
        settings = topic.missing_settings(existing)
        if existing is None:
            counts = (topic.partitions, topic.replication_factor)
            created = gateway.create_topic(
                admin, name, *counts, settings, validate_only=invocation.dry_run
            )
            invocation.output.note(f"{name} {'could be ' * invocation.dry_run}created")
            note_ineffective(invocation, created, settings)
            continue
        if settings:
            alter_config(invocation, name, [f"{key}={text}" for key, text in settings.items()])
        if topic.partitions > len(existing.partitions):
            admin.create_partitions({name: topic.partitions}, validate_only=invocation.dry_run)
            verb = "could have" if invocation.dry_run else "now has"
            invocation.output.note(f"{name} {verb} {topic.partitions} partitions")
        elif not settings:
            invocation.output.note(f"{name} is up to date")


def _apply_acls(
    invocation: Invocation, admin: "Admin", acls: Sequence["Acl"], users: Sequence[str]
) -> None:
    output = invocation.output
    principals = {acl.principal for acl in acls} | {USER_PREFIX + name for name in users}
    existing = [acl for acl in admin.list_acls() if acl.principal in principals]
    if missing := [acl for acl in acls if acl not in existing]:
        if not invocation.dry_run:
            admin.create_acls(missing)
        verb = "would add" if invocation.dry_run else "added"
        output.note(f"{verb} these ACLs:{acl_output.acl_lines(missing)}")
    if undeclared := [acl for acl in existing if acl not in acls]:
        output.note(
            "warning: these ACLs are not declared, and apply until you run `millstream acl delete`:"
            f"{acl_output.acl_lines(undeclared)}"
        )
    acl_output.warn_of_mistakes(output, acls)
    acl_output.warn_if_unenforced(output, admin.describe_caller().authorization_mode)


def _apply_passwords(invocation: Invocation, admin: "Admin", passwords: Mapping[str, str]) -> None:
    for name, password in passwords.items():
        if invocation.dry_run:
            invocation.output.note(f"would set the password of {name}")
        elif admin.alter_user(name, password=password):
            invocation.output.note(f"user {name} created")
        else:
            invocation.output.note(f"user {name} has the declared password")
