"""Tells the user of ``consume`` which open transactions the command is waiting for."""

import threading
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress

from millstream_server.cli.admin import gateway
from millstream_server.cli.invocation.invocation import Invocation
from millstream_server.cli.records.positions import PartitionId

_FIRST_CHECK_S = 2.0
_CHECK_S = 15.0


@contextmanager
def noting_transactions(
    invocation: Invocation, partition_ids: Sequence[PartitionId]
) -> Iterator[None]:
    """Print a note whenever a transaction has begun to hide finished records for long. A check may
    take seconds, so it runs in a thread."""
    from millstream import MillstreamError

    level = invocation.consumer_config({}).isolation_level
    is_over = threading.Event()

    def check() -> None:
        noted: dict[PartitionId, str] = {}
        pause_s = _FIRST_CHECK_S
        while not is_over.wait(pause_s):
            pause_s = _CHECK_S
            with suppress(MillstreamError):  # The consumer reports an outage itself.
                _, hidden = gateway.finished_bounds(admin, partition_ids, level)
                if new := sorted(hidden.items() - noted.items()):
                    invocation.output.note(f"New records are delayed: {new[0][1]}.")
                noted = hidden

    with invocation.admin() as admin:
        threading.Thread(target=check, daemon=True).start()
        try:
            yield
        finally:
            is_over.set()
