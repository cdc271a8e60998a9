"""Calls `BackupService` with a client's connections and credentials."""

from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from typing import Any

import grpc
from msgspec import json

from millstream import MillstreamError
from millstream.shared.rpc_method import Method
from millstream.shared.tooling.connection import Connection
from millstream.v1 import backup_service_pb2 as pb
from millstream.v1.backup_service_pb2_grpc import BackupServiceStub
from millstream.v1.erasure_service_pb2_grpc import ErasureServiceStub
from millstream_protocol.errors import Reason, ServiceError
from millstream_server.backup.rounds.cut import Cut
from millstream_server.cluster.erasures.wire import read_erasures
from millstream_server.runtime.rpc.errors import error_of
from millstream_server.storage.model.erased_offsets import ConfirmedErasure

#: The time for calls that wait for a round, for the archive, or for a file's verification. The
#: client's request.timeout.ms must allow it. The client notices a dead broker much sooner.
LONG_CALL_MS = 3_600_000


class BackupClient:
    """Implements ``CutSource``. Raises ServiceError, whose cause may be the SDK's error."""

    def __init__(self, connection: Connection) -> None:
        """The connection should retry only a few times, because a round must find new leaders."""
        self._connection = connection

    async def begin(
        self,
        url: str,
        *,
        validate_only: bool = False,
        lost_keys: Sequence[str] = (),
        is_separate: bool = False,
        force: bool = False,
    ) -> pb.BeginBackupResponse:
        """Begin a separate backup, or wait for a round of the continuous one."""
        request = pb.BeginBackupRequest(
            url=url,
            validate_only=validate_only,
            lost_keys=lost_keys,
            is_separate=is_separate,
            force=force,
        )
        response: pb.BeginBackupResponse = await self._call(request, timeout_ms=LONG_CALL_MS)
        return response

    async def take(self, *, is_final: bool) -> Cut:
        """Capture the logs."""
        request = pb.TakeCutRequest(is_final=is_final, omits_schemas=True)
        return json.decode((await self._call(request)).cut, type=Cut)

    async def export_schemas(self) -> bytes:
        """Return the encoded schema registry."""
        with _as_service_error():
            stub = BackupServiceStub(self._connection.channel(self._connection.any_address()))
            parts = stub.ExportSchemas(pb.ExportSchemasRequest(), timeout=LONG_CALL_MS / 1000)
            return b"".join([part.data async for part in parts])

    async def renew(self, cut_id: bytes, *, release: bool) -> None:
        """Postpone the expiry of a cut, or release it."""
        await self._call(pb.RenewCutRequest(cut_id=cut_id, release=release))

    async def finish(self, url: str, cut_ms: int, erasure: int) -> None:
        """Record a complete backup in the cluster."""
        await self._call(pb.FinishBackupRequest(url=url, cut_ms=cut_ms, erasure=erasure))

    async def ask_leader(
        self, node_id: int, request: pb.DescribeCapturedLogRequest | pb.ReadCapturedLogRequest
    ) -> Any:
        """Send a request to the broker that has captured a log."""
        if (address := self._connection.address_of(node_id)) is None:
            raise ServiceError(Reason.UNAVAILABLE, f"its leader, broker {node_id}, is down")
        return await self._call(request, address, LONG_CALL_MS)

    async def erasures(self, last_number: int) -> list[ConfirmedErasure]:
        """Return the erasures up to a number."""
        with _as_service_error():
            stub = ErasureServiceStub(self._connection.channel(self._connection.any_address()))
            erasures = await read_erasures(stub)
        if len(erasures) < last_number:
            raise ServiceError(Reason.UNAVAILABLE, f"a broker lacks erasure {last_number}")
        return erasures[:last_number]

    async def _call(
        self, request: Any, address: str | None = None, timeout_ms: int | None = None
    ) -> Any:
        name = request.DESCRIPTOR.name.removesuffix("Request")
        path = f"/millstream.v1.BackupService/{name}"
        method: Method[Any, Any] = Method(path, type(request), getattr(pb, f"{name}Response"))
        with _as_service_error():
            return await self._connection.call(
                method, request, address=address, timeout_ms=timeout_ms
            )


@contextmanager
def _as_service_error() -> Iterator[None]:
    try:
        yield
    except MillstreamError as error:
        reason = Reason.__members__.get(error.code, Reason.UNAVAILABLE)
        raise ServiceError(reason, error.message, error.details) from error
    except grpc.RpcError as error:
        raise error_of(error, with_address=True) from None
