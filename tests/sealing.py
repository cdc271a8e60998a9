"""Lets a test work with sealed segments: start the nodes with ``SEAL_AT_ONCE``, write the records,
and call ``wait_until_sealed``."""

from typing import Any

from millstream import Admin
from millstream_server.storage.log.log import Log
from tests.waiting import until, wait_until

#: Node settings. At the lowest priority, a worker would hardly run on a busy machine.
SEAL_AT_ONCE = {"log.seal.ms": "100", "log.seal.niceness": "0"}


def wait_until_sealed(bootstrap_servers: str, *topics: str, **client: Any) -> None:
    """Wait until every running replica of these topics has sealed all its records. The topics must
    not be empty. Merges may still follow."""
    with Admin(bootstrap_servers=bootstrap_servers, **client) as admin:

        def are_sealed() -> bool:
            usages = admin.describe_topic_usage(topics).topics
            return all(0 < usage.sealed_disk_bytes == usage.disk_bytes for usage in usages)

        wait_until(are_sealed, f"{', '.join(topics)} to be sealed", pause_s=0.05)


async def until_sealed(log: Log) -> None:
    """Wait until a broker in this process, with ``seal_ms=100``, has sealed a whole log."""
    await until(
        lambda: 0 < log.sealer.sealed_sizes()[1] == log.size_bytes,
        lambda: f"{log.sealer.backlog()} to be sealed",
        pause_s=0.005,
    )
