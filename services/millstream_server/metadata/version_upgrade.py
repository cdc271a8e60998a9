"""Raises the cluster's metadata version once all members support a higher one."""

import asyncio
import contextlib

import structlog

from millstream_metadata.decisions.version import VersionLimit, decide_raise
from millstream_metadata.delta import Delta
from millstream_metadata.metadata_version import LATEST_VERSION
from millstream_protocol.errors import ServiceError
from millstream_server.metadata.controller import Controller
from millstream_server.metadata.replicated_image import ReplicatedImage
from millstream_server.runtime.system.background_tasks import BackgroundTasks

_log = structlog.get_logger()


class VersionUpgrade:
    """Checks the members' reports while this node is the active controller, until the cluster has
    the latest version."""

    def __init__(
        self, controller: Controller, replicated: ReplicatedImage, interval_ms: int
    ) -> None:
        self._controller = controller
        self._interval_ms = interval_ms
        self._tasks = BackgroundTasks()
        self._nodes_changed = asyncio.Event()
        controller.on_activity(self._activity_changed)
        replicated.subscribe(self._image_changed)

    def _activity_changed(self, active: bool) -> None:
        self._tasks.cancel()
        if active:
            self._tasks.start("controller-raises-version", self._run)

    async def _run(self) -> None:
        controller = self._controller
        logged: list[VersionLimit] = []
        while controller.image.metadata_version < LATEST_VERSION:
            self._nodes_changed.clear()
            try:
                if await controller.decide_and_commit(
                    lambda image: decide_raise(image, controller.version_limits())
                ):
                    continue
            except ServiceError as error:
                _log.info("raising the metadata version failed, retrying", reason=str(error))
            limits = controller.version_limits()
            if limits and limits != logged:
                _log.info(
                    "metadata version is held back",
                    metadata_version=controller.image.metadata_version,
                    reason="; ".join(map(str, limits)),
                )
            logged = limits
            # A connection can open without a change of the image, so the wait has a timeout.
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(self._interval_ms / 1000):
                    await self._nodes_changed.wait()

    def _image_changed(self, delta: Delta) -> None:
        if delta.changed_node_ids or delta.removed_nodes:
            self._nodes_changed.set()
        before = delta.previous.metadata_version
        after = delta.image.metadata_version
        if after != before and self._controller.is_active:
            _log.info("metadata version raised", metadata_version=after, previous=before)
