"""``millstream cluster accept-clock``: accept a jump of the cluster's clock."""

from typing import TYPE_CHECKING, Annotated

import typer

from millstream.shared.units.formats import format_rough_duration
from millstream.shared.wording import counted
from millstream_server.cli.invocation.invocation import Invocation
from millstream_server.cluster.clock.health import describe_step
from millstream_server.runtime.text.code_spans import as_code

if TYPE_CHECKING:
    from millstream import Admin


def accept(
    invocation: Invocation,
    keep_ages: Annotated[
        bool,
        typer.Option(
            "--keep-ages", help="The jump has corrected a wrong clock, so no time has passed."
        ),
    ] = False,
) -> None:
    """Confirm that the clock is right after a jump.

    Retention ignores a jump of the clock that the cluster cannot verify, such as a downtime of more
    than four days. This command counts the jump as time that has passed, and so deletes the data
    that has expired during it. If the clock is wrong, correct it instead. After several unrelated
    jumps, each run accepts the oldest one.
    """
    output = invocation.output
    with invocation.admin() as admin:
        jump_ms = admin.accept_clock(validate_only=True)
        output.show({"jumpMs": jump_ms})
        if not jump_ms:
            output.note("the clock has no unexplained jump")
            return
        duration = format_rough_duration(abs(jump_ms))
        effect = "deletes nothing"
        if jump_ms > 0 and not keep_ages:
            _warn_of_unfinished_jobs(invocation, admin)
            effect = (
                f"makes all earlier data {duration} older, so records, committed offsets and "
                "deleted topics in backups can expire, and delayed jobs can become due; add "
                "--keep-ages if no time has passed"
            )
        output.note(f"the clock has jumped {describe_step(jump_ms)}; accepting that {effect}")
        if invocation.dry_run:
            return
        invocation.confirm("Accept the clock?")
        admin.accept_clock(keep_ages=keep_ages, expected_jump_ms=jump_ms)
        next_ms = admin.accept_clock(validate_only=True)
    if next_ms:
        output.note(
            f"that jump is accepted, but the clock has later jumped {describe_step(next_ms)}; "
            "see `millstream cluster health`, and run this command again"
        )
    else:
        output.note("the clock is accepted")


def _warn_of_unfinished_jobs(invocation: Invocation, admin: "Admin") -> None:
    from millstream import MillstreamError

    unknown = "warning: some queues cannot be checked for unfinished jobs, which can expire"
    try:
        report = admin.list_queues()
    except MillstreamError as error:
        invocation.output.warn(f"{unknown}: {error}")
        return
    for problem in report.problems:
        invocation.output.warn(f"{unknown}: {problem}")
    for queue in report.queues:
        if queue.depth:
            invocation.output.warn(
                f"warning: queue {as_code(queue.group_id)} has "
                f"{counted(queue.depth, 'unfinished job')}, which can expire before a worker runs "
                f"them if a retention time is set for {', '.join(queue.topics)}: raise it first, "
                "or add --keep-ages. The default retention and retention.queues keep them"
            )
