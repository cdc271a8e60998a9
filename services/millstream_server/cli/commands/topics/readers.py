"""Names the consumer groups and the queues that read topics."""

from collections.abc import Sequence
from typing import TYPE_CHECKING

from millstream_server.cli.invocation.invocation import Invocation

if TYPE_CHECKING:
    from millstream import Admin, TopicReader


def readers_by_topic(
    invocation: Invocation, admin: "Admin", topics: Sequence[str]
) -> dict[str, list["TopicReader"]]:
    """Return the known readers of these topics, and warn if some may be missing. The result is
    empty if the lookup fails, which must not prevent a command."""
    from millstream import MillstreamError

    if not topics:
        return {}
    try:
        readers = admin.list_readers(topics)
    except MillstreamError as error:
        invocation.output.warn(f"warning: the readers are unknown: {invocation.explain(error)}")
        return {}
    for sentence in readers.omissions:
        invocation.output.warn(f"warning: {sentence}")
    return {name: [one for one in readers.visible if name in one.topics] for name in topics}


def read_by(readers: Sequence["TopicReader"]) -> str:
    """Return a clause such as ``read by group billing, queue senders``."""
    names = (f"{'queue' if one.is_queue else 'group'} {one.group_id}" for one in readers)
    return f"read by {', '.join(names)}"


def warn_of_readers(invocation: Invocation, admin: "Admin", topics: Sequence[str]) -> None:
    """Name the readers of topics whose records are about to be deleted."""
    for name, readers in readers_by_topic(invocation, admin, topics).items():
        if readers:
            invocation.output.warn(f"warning: {name} is {read_by(readers)}")
