"""The consumer group and the queue that read the sample's orders."""

from collections.abc import Mapping
from contextlib import ExitStack
from typing import Any

from millstream import Consumer, QueueConsumer
from millstream.shared.untraced import untraced
from millstream_server.cli.commands.nodes.local.sample.topics import ORDER_TOPIC

GROUP = "shop-accounting"
QUEUE = "shop-packing"
_RECORDS_PER_STEP = 500
_COMMIT_INTERVAL_MS = 500
_WAIT_S = 0.05
_CLOSE_TIMEOUT_S = 1.0


class SampleReaders:
    """One member of the group, and one worker of the queue. ``stack`` closes them."""

    def __init__(self, settings: Mapping[str, Any], stack: ExitStack) -> None:
        self._consumer: Consumer[Any] = untraced(
            Consumer(
                settings,
                group_id=GROUP,
                client_id="accountant",
                auto_commit_interval_ms=_COMMIT_INTERVAL_MS,
            )
        )
        stack.callback(self._consumer.close, _CLOSE_TIMEOUT_S)
        self._consumer.subscribe([ORDER_TOPIC])
        self._worker: QueueConsumer[Any] = untraced(
            QueueConsumer(ORDER_TOPIC, group=QUEUE, client_id="packer", config=settings)
        )
        stack.callback(self._worker.close, _CLOSE_TIMEOUT_S)

    def step(self) -> None:
        """Process some of the orders that are waiting."""
        self._consumer.consume(_RECORDS_PER_STEP, timeout=_WAIT_S)
        for job in self._worker.receive(_RECORDS_PER_STEP, timeout=_WAIT_S):
            job.accept()
