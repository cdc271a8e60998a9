"""``millstream topic resume-archiving``: continue uploads that wait for an operator."""

from typing import TYPE_CHECKING, Annotated

import typer

from millstream_server.cli.commands.topics.deleted_records import numbered
from millstream_server.cli.invocation.failures import CommandError, UsageError
from millstream_server.cli.invocation.invocation import Invocation
from millstream_server.cli.invocation.names import complete_topic
from millstream_server.cli.records.positions import parse_partitions

if TYPE_CHECKING:
    from millstream import Admin

_REPLACEMENT = (
    "give up the archive, so that ALL topics lose the records that are missing from it and from "
    "the brokers; an archive that still has records is kept, and any other is replaced with an "
    "empty one"
)


def resume(
    invocation: Invocation,
    topic: Annotated[
        str,
        typer.Argument(
            metavar="TOPIC", help="The name of the topic.", autocompletion=complete_topic
        ),
    ],
    partitions: Annotated[
        str,
        typer.Option(
            "-p",
            "--partitions",
            metavar="LIST",
            help="Resume only these partitions, such as `0,2-4`.",
        ),
    ] = "",
    archive_is_lost: Annotated[
        bool, typer.Option("--archive-is-lost", help=f"First {_REPLACEMENT}.")
    ] = False,
) -> None:
    """Resume uploads that have stopped.

    A partition stops uploading if the archive contradicts its log, as after an unclean election or
    a restore, or if its manifest is lost. This command sets the affected segments aside, and
    continues from the log. First make sure that no other copy of this cluster uses the archive.
    """
    from millstream import TopicPartition

    try:
        chosen = set(parse_partitions(partitions)) if partitions else None
    except ValueError as error:
        raise UsageError(str(error)) from None
    output = invocation.output
    with invocation.admin() as admin:
        (usage,) = admin.describe_topic_usage([topic], include_partitions=True).topics
        if usage.archive is None:
            raise CommandError(f"{topic} is not archived")
        archives = {
            partition.partition: partition.archive
            for partition in usage.partitions
            if partition.archive and (chosen is None or partition.partition in chosen)
        }
        if chosen and (missing := chosen - archives.keys()):
            raise CommandError(f"{topic} has no {numbered('partition', missing)}")
        if archive_is_lost:
            _check_lost_everywhere(admin)
        rows = {
            number: {"topic": topic, "partition": number, "problem": archive.problem}
            for number, archive in archives.items()
            if archive.state == "STOPPED" or (archive_is_lost and archive.state != "UNKNOWN")
        }
        for number, row in rows.items():
            output.note(f"{topic}:{number}: {row['problem']}")
        action = f"resume {numbered('partition', rows)} of {topic}" if rows else ""
        if archive_is_lost:
            action = f"{_REPLACEMENT}, and {action}"
        if not rows:
            output.note(f"{topic}: found no stopped partition")
        elif invocation.dry_run:
            output.note(f"would {action}")
        else:
            invocation.confirm(
                f"No other copy of this cluster may use the archive. This will {action}. Archived "
                "segments that the log cannot continue leave the topic. Continue?"
            )
            for index, (number, row) in enumerate(rows.items()):
                row["outcome"] = outcome = admin.resume_archiving(
                    TopicPartition(topic, number), archive_is_lost=archive_is_lost and not index
                )
                output.note(f"{topic}:{number}: {outcome or 'uploads have already resumed'}")
            if archive_is_lost:
                output.note("`millstream health` lists any other topics that you must resume")
    output.show(list(rows.values()))
    if unknown := [number for number, archive in archives.items() if archive.state == "UNKNOWN"]:
        raise CommandError(
            f"no leader reported the uploads of {numbered('partition', unknown)}; "
            "`millstream health` shows why"
        )


def _check_lost_everywhere(admin: "Admin") -> None:
    """Raise CommandError if a broker reports no problem, as when only another lacks the share."""
    node_ids = {
        broker.node.node_id for broker in admin.describe_brokers() if not broker.node.fenced
    }
    for finding in admin.describe_health().findings:
        if finding.code == "ARCHIVE_UNUSABLE":
            node_ids.difference_update(finding.node_ids)
    if node_ids:
        raise CommandError(
            f"the archive is not lost for {numbered('broker', node_ids)}; "
            "`millstream health` shows which brokers cannot use it"
        )
