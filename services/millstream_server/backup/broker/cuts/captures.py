"""The logs that this broker has captured for the cuts in progress."""

import asyncio

from millstream_protocol.errors import Reason, ServiceError
from millstream_protocol.v1 import capture_service_pb2 as pb
from millstream_server.backup.broker.cuts.captured_log import CapturedLog
from millstream_server.backup.broker.rules.cuts import last_clean_erasure
from millstream_server.backup.rounds.cut import CUT_EXPIRY_S
from millstream_server.broker.replicas.registry import Replicas
from millstream_server.storage.model.log_key import LogKey

_CUTS_MAX = 16
_LOGS_PER_ITERATION = 100


class LogCaptures:
    """Keeps each cut's logs until the cut is released or expires."""

    def __init__(self, replicas: Replicas) -> None:
        self._replicas = replicas
        self._context = replicas.context
        self._logs: dict[bytes, dict[LogKey, CapturedLog]] = {}
        self._expiries: dict[bytes, asyncio.TimerHandle] = {}

    async def capture(self, request: pb.CaptureLogsRequest) -> pb.CaptureLogsResponse:
        """Add logs to a cut. Raises ServiceError."""
        erasure = last_clean_erasure(
            await self._context.cluster.wait_for_version(request.image_version)
        )
        if request.cut_id not in self._logs and len(self._logs) >= _CUTS_MAX:
            raise ServiceError(Reason.THROTTLED, f"{_CUTS_MAX} backups are already in progress")
        response = pb.CaptureLogsResponse()
        for first in range(0, len(request.logs), _LOGS_PER_ITERATION):
            logs = self._logs.setdefault(request.cut_id, {})
            self.renew(request.cut_id)
            for wanted in request.logs[first : first + _LOGS_PER_ITERATION]:
                key = LogKey(wanted.topic_id, wanted.partition)
                try:
                    replica = self._replicas.find(*key)
                    replica.state.check_epoch(wanted.leader_epoch)
                    log = logs[key] = logs.get(key) or CapturedLog(
                        self._replicas, replica, erasure, is_final=request.is_final
                    )
                    response.results.add(end_offset=log.end_offset, record_bytes=log.record_bytes)
                except ServiceError as error:
                    response.results.add(problem=error.message)
            await asyncio.sleep(0)
        return response

    def source(self, cut_id: bytes, key: LogKey) -> CapturedLog:
        """Return a captured log. Raises ServiceError."""
        log = self._logs.get(cut_id, {}).get(key)
        if log is None:
            raise ServiceError(
                Reason.VERSION_CONFLICT,
                f"the backup's cut has expired, or broker {self._context.node_id} has restarted",
            )
        return log

    def renew(self, cut_id: bytes) -> None:
        """Postpone the expiry of a cut, if this broker has it."""
        if cut_id in self._logs:
            expiry = self._expiries.get(cut_id)
            if expiry is not None:
                expiry.cancel()
            self._expiries[cut_id] = self._context.call_later(CUT_EXPIRY_S, self.release, cut_id)

    def release(self, cut_id: bytes) -> None:
        """Forget a cut, if this broker has it."""
        if cut_id in self._logs:
            self._expiries.pop(cut_id).cancel()
            for log in self._logs.pop(cut_id).values():
                log.release()
