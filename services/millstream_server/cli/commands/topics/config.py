"""``millstream topic describe-config`` and ``alter-config``: show and change topic settings."""

from collections.abc import Iterable, Mapping
from typing import TYPE_CHECKING, Annotated, Any

import typer

from millstream_metadata.topics.inert_configs import INERT_KEYS
from millstream_metadata.topics.tiering import REMOTE_STORAGE_ENABLE, TIERING_KEYS
from millstream_server.cli.admin import gateway
from millstream_server.cli.admin.retention_estimates import NOTHING, Effects, effects_of
from millstream_server.cli.commands.topics import tiers
from millstream_server.cli.invocation.failures import UsageError
from millstream_server.cli.invocation.invocation import Invocation
from millstream_server.cli.invocation.names import complete_topic
from millstream_server.cli.invocation.output import Column, Table
from millstream_server.cli.invocation.properties import parse_assignments

if TYPE_CHECKING:
    from millstream import Admin

_COLUMNS = (
    Column("key", "key"),
    Column("value", "value"),
    Column("source", "source"),
    Column("description", "documentation", wide=True),
)
_MIN_INSYNC_REPLICAS = "min.insync.replicas"
_TOPIC = Annotated[
    str,
    typer.Argument(metavar="TOPIC", help="The name of the topic.", autocompletion=complete_topic),
]


def describe_config(invocation: Invocation, topic: _TOPIC) -> None:
    """Show each setting of a topic with its value and source."""
    with invocation.admin() as admin:
        rows = gateway.describe_configs(admin, topic)
    invocation.output.show(rows, Table(_COLUMNS, rows))


def alter_config(
    invocation: Invocation,
    topic: _TOPIC,
    set_: Annotated[
        list[str] | None,
        typer.Option("-s", "--set", metavar="KEY=VALUE", help="Set a topic setting."),
    ] = None,
    delete: Annotated[
        list[str] | None,
        typer.Option("-d", "--delete", metavar="KEY", help="Reset a topic setting to its default."),
    ] = None,
) -> None:
    """Change the settings of a topic.

    The change is atomic: if one setting is invalid, no setting is changed. If the change lowers the
    retention, the command estimates how much it deletes. If it makes a sealed topic compacted, the
    command estimates how much the topic grows. It asks before it deletes or unseals records,
    compacts keys that a mask has rewritten, or changes the hash of the keys. Use `--dry-run` to see
    only the estimates.
    """
    wanted = parse_assignments(set_ or (), "--set")
    if not wanted and not delete:
        raise UsageError("nothing to change: pass --set key=value or --delete key")
    with invocation.admin() as admin:
        (described,) = gateway.describe_topics(admin, [topic])
        gateway.alter_configs(admin, topic, wanted, delete or [], validate_only=True)
        changes = {**wanted, **dict.fromkeys(delete or ())}
        effects = effects_of(admin, topic, changes)
        risks = announce_risks(invocation, topic, effects)
        if not invocation.dry_run:
            if risks:
                invocation.confirm("\n".join((*risks, "Change the settings?")))
            gateway.alter_configs(admin, topic, wanted, delete or [], validate_only=False)
        note_change(invocation, topic, changes, effects)
        note_ineffective(invocation, admin, described, wanted)


def announce_risks(invocation: Invocation, topic: str, effects: Effects) -> list[str]:
    """Warn of missing units before a change, and return a line for each effect that needs a
    confirmation: keys that move or merge, unsealed or deleted records, and missing units."""
    risks = [effects.moved_keys, effects.merged_keys, effects.unsealing]
    if effects.deleted_amount not in ("", NOTHING):
        risks.append(f"retention would delete {effects.deleted_amount}")
    if effects.missing_units:
        invocation.output.warn(f"warning: {topic}: {effects.missing_units}")
        risks.append("a retention limit seems to lack its unit, and would soon delete new records")
    return [f"{topic}: {risk}" for risk in risks if risk]


def note_change(
    invocation: Invocation, topic: str, settings: Iterable[str], effects: Effects
) -> None:
    """Print the names of the changed settings, and their effects on the records."""
    verb = "could be changed" if invocation.dry_run else "changed"
    invocation.output.note(f"{topic}: {', '.join(settings)} {verb}")
    for effect in filter(None, (effects.moved_keys, effects.merged_keys)):
        invocation.output.note(f"{topic}: {effect}")
    amount, unsealing = effects.deleted_amount, effects.unsealing
    if unsealing:
        invocation.output.note(f"{topic}: {unsealing}")
    # Records that are within a limit while they are sealed may exceed it afterwards.
    if amount and not (unsealing and amount == NOTHING):
        deletes = "would delete" if invocation.dry_run else "will delete"
        invocation.output.note(f"{topic}: retention {deletes} {amount}")


def note_ineffective(
    invocation: Invocation, admin: "Admin", topic: Mapping[str, Any], settings: Mapping[str, str]
) -> None:
    """Print a note for each accepted setting that does not have the effect that its value
    suggests."""
    name = topic["name"]
    for key in INERT_KEYS:
        if key.name in settings:
            invocation.output.note(f"{name}: {key.name} is only stored. {key.documentation}")
    if not TIERING_KEYS.keys().isdisjoint(settings):
        _note_tiering(invocation, admin, topic, settings)
    factor = min(len(partition["replicaIds"]) for partition in topic["partitions"])
    if (minimum := int(settings.get(_MIN_INSYNC_REPLICAS, 1))) > factor:
        invocation.output.note(
            f"{name}: {_MIN_INSYNC_REPLICAS}={minimum} exceeds the replication factor, so the "
            f"effective value is {factor}"
        )


def _note_tiering(
    invocation: Invocation, admin: "Admin", topic: Mapping[str, Any], settings: Mapping[str, str]
) -> None:
    """Say why the settings of tiering have no effect, or how long the archive keeps the records."""
    from millstream import MillstreamError

    name, is_switched = topic["name"], REMOTE_STORAGE_ENABLE in settings
    is_enabled = tiers.is_enabled({"configs": {**topic["configs"], **settings}})
    if is_switched and not is_enabled:
        return
    notes: list[str] = []
    obstacle = "there is no tiered storage without the node setting archive.url"
    try:
        if admin.describe_topic_usage().archive_url:
            obstacle = "" if is_enabled else f"the topic lacks {REMOTE_STORAGE_ENABLE}=true"
            if is_switched and not invocation.dry_run:
                notes = tiers.retention(admin, name)
    except MillstreamError as error:  # The change itself has succeeded.
        obstacle, notes = "", [f"cannot check that the cluster has an archive: {error}"]
    if obstacle:
        keys = (key for key in settings if key in TIERING_KEYS)
        notes = [f"{key} is only stored. Has no effect: {obstacle}." for key in keys]
    for note in notes:
        invocation.output.note(f"{name}: {note}")
