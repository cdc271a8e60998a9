"""Calls `ErasureService` with the SDK's connections, credentials and retries."""

import asyncio
from collections.abc import Iterator
from contextlib import contextmanager

import grpc

from millstream import TimedOutError
from millstream.shared.rpc_method import Method
from millstream.shared.tooling.connection import BlockingConnection, connected
from millstream.v1 import erasure_service_pb2 as pb
from millstream.v1 import erasure_service_pb2_grpc as pb_grpc
from millstream_server.cli.invocation.invocation import Invocation
from millstream_server.cli.invocation.output import ProgressBar

_SERVICE = "/millstream.v1.ErasureService"
_ERASE = Method(f"{_SERVICE}/Erase", pb.EraseRequest, pb.EraseResponse)
_LIST = Method(f"{_SERVICE}/ListErasures", pb.ListErasuresRequest, pb.ListErasuresResponse)
_SILENCE_S = 30.0


class ErasureClient:
    """The methods raise MillstreamError."""

    def __init__(self, invocation: Invocation, cluster: BlockingConnection) -> None:
        self._output = invocation.output
        self._cluster = cluster
        # Only the broker that has created a plan knows it.
        self._address = ""

    def plan(self, request: pb.PlanErasureRequest) -> pb.ErasurePlan:
        """Find the matching records, and show the progress of the scan."""
        with self._output.progress("scanning", 100, "%") as bar:
            return self._cluster.run(self._plan(request, bar))

    async def _plan(self, request: pb.PlanErasureRequest, bar: ProgressBar) -> pb.ErasurePlan:
        connection = self._cluster.connection
        self._address = address = connection.any_address()
        call = pb_grpc.ErasureServiceStub(connection.channel(address)).PlanErasure(request)
        responses = aiter(call)
        try:
            while True:
                async with asyncio.timeout(_SILENCE_S):
                    response = await anext(responses)
                if response.HasField("plan"):
                    return response.plan
                bar.set(100 * response.partitions_done // max(1, response.partitions_total))
        except grpc.RpcError as error:
            raise connection.error_of(address, error) from None
        except TimeoutError:
            message = f"{address} stopped responding, and nothing was erased"
            raise TimedOutError(message, indeterminate=False) from None

    def erase(self, plan: pb.ErasurePlan, *, anywhere: bool) -> int:
        """Begin the erasure of the last plan, and return its number."""
        request = pb.EraseRequest(
            plan_id=plan.plan_id,
            topics=sorted(plan.record_counts),
            anywhere=anywhere,
        )
        return self._cluster.call(_ERASE, request, address=self._address).number

    def list_erasures(self) -> pb.ListErasuresResponse:
        """Return the progress of all erasures."""
        return self._cluster.call(_LIST, pb.ListErasuresRequest())


@contextmanager
def connect(invocation: Invocation) -> Iterator[ErasureClient]:
    """Provide a connected client."""
    with connected(invocation.client_config()) as cluster:
        yield ErasureClient(invocation, cluster)
