"""``millstream restore``: creates a node or a topic from a backup."""

import os
import re
from pathlib import Path
from typing import Annotated, Any

import typer

from millstream.shared.units.formats import format_timestamp
from millstream.shared.wording import format_size
from millstream_server.cli.commands.backups.backup import checked_url
from millstream_server.cli.invocation.failures import (
    EXIT_FAILED,
    CommandError,
    Finished,
    UsageError,
)
from millstream_server.cli.invocation.invocation import Invocation
from millstream_server.cli.invocation.output import Column, Table
from millstream_server.cluster.health_rules import FindingCode

_COLUMNS = (
    Column("Topic", "name"),
    Column("Partitions done", "partitions", right=True),
    Column("Remaining", "remaining", right=True),
    Column("Brokers", "unfinishedNodeIds"),
    Column("From", "url"),
)


def restore(
    invocation: Invocation,
    action: Annotated[
        str,
        typer.Argument(
            metavar="status",
            help="Show which topics still depend on a backup. The exit code is 1 if a missing "
            "object or another problem blocks a restore.",
        ),
    ] = "",
    url: Annotated[
        str,
        typer.Option(
            "--from",
            metavar="URL",
            help="The backup, or the original's `archive.url`. With `--topic`, the default is the "
            "continuous backup, and every broker must be able to read the URL.",
        ),
    ] = "",
    data: Annotated[
        str,
        typer.Option(
            "--data", metavar="FOLDER", help="Restore the whole cluster into this new data folder."
        ),
    ] = "",
    topic: Annotated[
        str,
        typer.Option(
            "--topic",
            metavar="NAME",
            help="Restore this topic into the running cluster, with its trimmed records.",
        ),
    ] = "",
    new_name: Annotated[
        str, typer.Option("--as", metavar="NAME", help="Give the topic another name.")
    ] = "",
    backup: Annotated[
        str, typer.Option("--backup", metavar="ID", help="Choose a backup if the URL has several.")
    ] = "",
) -> None:
    """Restore a cluster or a topic from a backup.

    The records can be read at once, and are copied in the background. The backup is never changed.
    For example:

        millstream restore --from file:///mnt/backup --data restored
        millstream restore --topic orders --as orders-restored
        millstream restore status
    """
    if action:
        if action != "status" or any((url, data, topic, new_name, backup)):
            raise UsageError("use `restore status` by itself, and pass a backup with --from")
        _show_status(invocation)
        return
    if bool(data) == bool(topic):
        raise UsageError("pass either --from URL --data FOLDER, or --topic NAME")
    if not url and (data or backup):
        raise UsageError("pass the URL of the backup with --from")
    url = url and checked_url(url)
    if topic:
        if not new_name and re.fullmatch("[0-9a-f]{32}", topic):
            raise UsageError("a topic id needs a name for the new topic: pass --as NAME")
        _restore_topic(invocation, url, backup, topic, new_name or topic)
    elif new_name:
        raise UsageError("--as needs --topic")
    else:
        from millstream_server.cli.commands.backups.restored_folder import prepare_folder

        prepare_folder(invocation, url, backup, Path(data))


def _restore_topic(invocation: Invocation, url: str, backup: str, topic: str, name: str) -> None:
    response = _call(
        invocation,
        "RestoreTopic",
        topic=topic,
        new_name=name,
        new_topic_id=os.urandom(16),
        url=url,
        backup=backup,
        validate_only=invocation.dry_run,
    )
    output, size = invocation.output, format_size(response.size_bytes)
    for warning in response.warnings:
        output.warn(warning)
    output.note(
        f"would restore {size} into the new topic {name}"
        if invocation.dry_run
        else f"topic {name} created; `millstream restore status` shows the progress of copying "
        f"its {size}"
    )
    output.show({"name": name, **_document(response)})


def _show_status(invocation: Invocation) -> None:
    response = _call(invocation, "DescribeRestores")
    output = invocation.output
    if response.origin_url:
        taken = format_timestamp(response.origin_time_ms)
        output.note(f"the cluster was restored from {response.origin_url}, as of {taken}")
    rows = [
        {
            **_document(topic),
            "partitions": f"{topic.finished_partition_count}/{topic.partition_count}",
            "remaining": format_size(topic.remaining_bytes),
        }
        for topic in response.topics
    ]
    problems = [f"{topic.name}: {text}" for topic in response.topics for text in topic.problems]
    empty = "no restore is in progress: the cluster has all its records in its own storage"
    if not response.origin_url:
        with invocation.admin() as admin:
            findings = admin.describe_health().findings
        for finding in findings:
            if finding.code == FindingCode.NOT_RESTORED:
                raise CommandError(finding.text)
    output.show(_document(response), Table(_COLUMNS, rows, empty=empty, footer=problems))
    if response.origin_url:
        output.note(_advice(response))
    if problems:
        raise Finished(EXIT_FAILED)


def _advice(response: Any) -> str:
    if any(topic.url == response.origin_url for topic in response.topics):
        return "keep the old backup: its records are still being copied"
    if not response.has_own_backup:
        return (
            "keep the old backup: this cluster has no complete backup of its own yet; see "
            "`millstream backup status`"
        )
    return (
        "the cluster has its own backup, so you need the old backup only for topics and records "
        "that were deleted before the restore; if both share a URL, delete only the old folder"
    )


def _document(value: Any) -> Any:
    if isinstance(value, (int, str)):
        return value
    if not hasattr(value, "DESCRIPTOR"):
        return [_document(item) for item in value]
    fields = value.DESCRIPTOR.fields
    return {field.json_name: _document(getattr(value, field.name)) for field in fields}


def _call(invocation: Invocation, name: str, **fields: Any) -> Any:
    from millstream.shared.rpc_method import Method
    from millstream.shared.tooling.connection import connected
    from millstream.v1 import restore_service_pb2 as pb

    request, response = getattr(pb, f"{name}Request"), getattr(pb, f"{name}Response")
    method = Method(f"/millstream.v1.RestoreService/{name}", request, response)
    with connected(invocation.client_config()) as cluster:
        return cluster.call(method, request(**fields))
