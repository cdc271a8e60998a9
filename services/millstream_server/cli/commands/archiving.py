"""``millstream topic resume-archiving``: continue uploads that wait for an operator."""

from typing import Annotated

import typer

from millstream_server.cli.admin.deleted_records import numbered
from millstream_server.cli.invocation.failures import CommandError, UsageError
from millstream_server.cli.invocation.invocation import Invocation
from millstream_server.cli.invocation.names import complete_topic
from millstream_server.cli.records.positions import parse_partitions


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
) -> None:
    """Resume uploads that have stopped.

    A partition stops uploading if the archive contradicts its log, as after an unclean election or
    a restore. This command sets the contradicting segments aside, and continues from the log.
    First make sure that no other copy of this cluster uses the archive.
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
        rows = {
            number: {"topic": topic, "partition": number, "problem": archive.problem}
            for number, archive in archives.items()
            if archive.state == "STOPPED"
        }
        for number, row in rows.items():
            output.note(f"{topic}:{number}: {row['problem']}")
        if not rows:
            output.note(f"{topic}: found no stopped partition")
        elif invocation.dry_run:
            output.note(f"would resume {numbered('partition', rows)} of {topic}")
        else:
            invocation.confirm(
                "No other copy of this cluster may use the archive. Resume "
                f"{numbered('partition', rows)} of {topic}, and set aside any archived segments "
                "that contradict the log?"
            )
            for number, row in rows.items():
                row["outcome"] = outcome = admin.resume_archiving(TopicPartition(topic, number))
                output.note(f"{topic}:{number}: {outcome or 'uploads have already resumed'}")
    output.show(list(rows.values()))
    if unknown := [number for number, archive in archives.items() if archive.state == "UNKNOWN"]:
        raise CommandError(
            f"no leader reported the uploads of {numbered('partition', unknown)}; "
            "`millstream health` shows why"
        )
