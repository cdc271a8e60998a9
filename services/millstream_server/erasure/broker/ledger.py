"""Stores the offsets of each erasure as one record of ``__erasures``, and reads them back.

The offsets can be too large for the metadata. For example, the ledger appends the offsets of
100,000 erased lines as record 4 of that topic, and then asks the controller to begin an erasure
that refers to the end offset 5. Each broker loads the record from the topic's leader when it needs
the offsets.
"""

import asyncio
from collections.abc import Iterable
from functools import partial

from millstream.v1.erasure_service_pb2 import ErasedRecords
from millstream_metadata.image import ERASURES_TOPIC
from millstream_protocol.errors import Reason, ServiceError
from millstream_protocol.v1 import backup_metadata_pb2 as metadata_pb
from millstream_protocol.v1 import broker_erasure_service_pb2 as pb
from millstream_server.alerts.evaluator.context import LocalLog
from millstream_server.broker.resources.jobs import run_job
from millstream_server.cluster.backup_calls import begin_erasure, ensure_erasures_topic
from millstream_server.cluster.erasures.wire import decode_erasure
from millstream_server.erasure.broker.context import ErasureContext
from millstream_server.storage.model.erased_offsets import ConfirmedErasure

# Decoded offsets take about fifty times the memory of stored ones.
_DECODED_S = 60.0


class ErasureLedger:
    """A record has no effect until the image refers to it. The methods raise ServiceError."""

    def __init__(self, context: ErasureContext, log: LocalLog) -> None:
        self._context = context
        self._broker = context.replicas.context
        self._log = log
        self._append_lock = asyncio.Lock()
        self._decode_lock = asyncio.Lock()
        # Kept, so that backups continue while ``__erasures`` has no leader.
        self._stored: dict[int, bytes] = {}
        self._decoded: dict[int, ConfirmedErasure] = {}

    async def begin(
        self,
        erasure_id: bytes,
        topic_ids: Iterable[bytes],
        records: ErasedRecords,
        count: int,
        *,
        has_alert_copies: bool = False,
    ) -> int:
        """Begin an erasure unless it has begun, and return its number."""
        cluster = self._broker.cluster
        await ensure_erasures_topic(cluster)
        request = pb.StoreErasureRequest(erasure_id=erasure_id, records=records)
        stored = await self._context.call_leader(ERASURES_TOPIC, 0, "StoreErasure", request)
        erasure = metadata_pb.Erasure(
            erasure_id=erasure_id,
            topic_ids=topic_ids,
            created_ms=self._broker.clock.wall_ms(),
            record_count=count,
            log_end_offset=stored.end_offset,
            has_alert_copies=has_alert_copies,
        )
        return await begin_erasure(cluster, erasure)

    async def erasure(self, number: int) -> ConfirmedErasure:
        """Return an erasure of the image."""
        if number not in self._stored:  # Outside the lock, so that failing calls do not queue up.
            await self.records(number)
        async with self._decode_lock:
            if number not in self._decoded:
                decode = partial(decode_erasure, number, await self.records(number))
                self._decoded[number] = await run_job(self._broker.reads, decode)
                self._broker.call_later(_DECODED_S, self._decoded.pop, number)
            return self._decoded[number]

    async def records(self, number: int) -> ErasedRecords:
        """Return the stored form of an erasure of the image."""
        if number not in self._stored:
            known = self._context.image.backups.erasures[number]
            request = pb.LoadErasureRequest(
                erasure_id=known.erasure_id, end_offset=known.log_end_offset
            )
            loaded = await self._context.call_leader(ERASURES_TOPIC, 0, "LoadErasure", request)
            self._stored[number] = loaded.records.SerializeToString()
        return ErasedRecords.FromString(self._stored[number])

    async def store_here(self, request: pb.StoreErasureRequest) -> pb.StoreErasureResponse:
        """Serve `StoreErasure`."""
        async with self._append_lock:
            record = request.erasure_id, request.records.SerializeToString()
            await self._log.append([record], None)
            return pb.StoreErasureResponse(end_offset=self._log.offsets().stop)

    async def load_here(self, request: pb.LoadErasureRequest) -> pb.LoadErasureResponse:
        """Serve `LoadErasure`."""
        offset = request.end_offset - 1
        if offset in self._log.offsets():
            portions = self._log.read(range(offset, offset + 1))
            for record in [record async for portion in portions for record in portion]:
                if record.key == request.erasure_id:
                    return pb.LoadErasureResponse(records=ErasedRecords.FromString(record.value))
        raise ServiceError(
            Reason.LOG_DAMAGED, f"{ERASURES_TOPIC} lacks the erasure at offset {offset}"
        )
