"""Runs a node until SIGTERM or SIGINT."""

import asyncio
import signal
from collections.abc import Callable, Sequence

import structlog

from millstream.transport.event_loop import new_event_loop
from millstream_server.node.config import NodeConfig
from millstream_server.node.files.data_folder import DataFolderError
from millstream_server.node.files.file_permissions import permission_warnings
from millstream_server.node.node import Node, NodeStartError
from millstream_server.runtime.monitoring.logging_setup import configure_logging
from millstream_server.runtime.system.memory import (
    keep_big_blocks_on_the_heap,
    keep_collections_short,
    move_code_to_huge_pages,
    return_free_memory_regularly,
)
from millstream_server.runtime.system.production import SystemClock, SystemFiles

EXIT_OK = 0
EXIT_FAILED = 1
_log = structlog.get_logger()


def run_node(
    config: NodeConfig,
    unread_variables: Sequence[str] = (),
    on_ready: Callable[[], None] = lambda: None,
    on_stopping: Callable[[], None] | None = None,
    *,
    version_wait_s: float = 0,
) -> int:
    """Run the node in the foreground and return the exit code. ``unread_variables`` are environment
    variables that match no setting. ``on_ready`` is called once, when the node is ready.
    ``on_stopping`` is called in a thread after the signal, while the node still serves requests.
    ``on_ready`` waits for up to ``version_wait_s`` until the metadata version has been raised."""
    configure_logging(config.log_format, config.log_level, node_id=config.node_id)
    if unread_variables:
        _log.warning(
            "ignoring environment variables that match no setting",
            variables=sorted(unread_variables),
        )
    for problem in permission_warnings(config):
        _log.warning("check the security settings", problem=problem)
    if config.archives_with_default_retention:
        _log.warning(
            "retention, which is 7 days by default, also deletes archived records",
            action="set log.retention.ms, such as 365d for a year or -1 for no limit",
        )
    keep_big_blocks_on_the_heap()
    with asyncio.Runner(loop_factory=new_event_loop) as runner:
        return runner.run(_run(config, on_ready, on_stopping, version_wait_s))


async def _run(
    config: NodeConfig,
    on_ready: Callable[[], None],
    on_stopping: Callable[[], None] | None,
    version_wait_s: float,
) -> int:
    stopping = asyncio.Event()
    loop = asyncio.get_running_loop()
    for number in (signal.SIGTERM, signal.SIGINT):
        loop.add_signal_handler(number, stopping.set)
    return_free_memory_regularly(loop.call_later)
    node = Node(config, clock=SystemClock(), files=SystemFiles())
    try:
        await node.start()
        keep_collections_short()
        # A node that cannot register or reach the quorum keeps trying, but a signal still stops it
        # immediately.
        ready = asyncio.ensure_future(_become_ready(node, version_wait_s))
        stop = asyncio.ensure_future(stopping.wait())
        await asyncio.wait((ready, stop), return_when=asyncio.FIRST_COMPLETED)
        if ready.done():
            ready.result()
            on_ready()
            await asyncio.to_thread(move_code_to_huge_pages)
            await stop
            if on_stopping:
                await asyncio.to_thread(on_stopping)
        else:
            ready.cancel()
    except (DataFolderError, NodeStartError) as error:
        _log.error("the node cannot run", reason=str(error))
        return EXIT_FAILED
    finally:
        await node.stop()
    return EXIT_OK


async def _become_ready(node: Node, version_wait_s: float) -> None:
    await node.become_ready()
    if version_wait_s:
        try:
            await asyncio.wait_for(node.wait_for_metadata_version(), version_wait_s)
        except TimeoutError:
            _log.warning("metadata version is not raised yet, so newer features are unavailable")
