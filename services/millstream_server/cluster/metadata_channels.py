"""Connections to the metadata nodes."""

from collections.abc import Sequence

from millstream_protocol.v1 import controller_service_pb2_grpc as pb_grpc
from millstream_server.runtime.network.channels import Dial, NodeChannels, dial_plaintext


class MetadataChannels:
    """gRPC stubs of the configured metadata nodes, by address."""

    def __init__(self, bootstrap: Sequence[tuple[int, str]], dial: Dial = dial_plaintext) -> None:
        if not bootstrap:
            raise ValueError("no metadata nodes are configured")
        self._node_ids = {address: node_id for node_id, address in bootstrap}
        self._channels = NodeChannels(dial)

    @property
    def addresses(self) -> list[str]:
        """Configured addresses of the metadata nodes."""
        return list(self._node_ids)

    def address_of(self, node_id: int) -> str | None:
        """Configured address of a metadata node; None for other nodes."""
        return next((where for where, one in self._node_ids.items() if one == node_id), None)

    def is_known(self, address: str) -> bool:
        """True for a configured address. Hints to other addresses are ignored."""
        return address in self._node_ids

    def stub(self, address: str) -> "pb_grpc.ControllerServiceAsyncStub":
        """Stub for calls to a metadata node. Raises KeyError for an address that is not
        configured."""
        channel = self._channels.to(self._node_ids[address], address)
        return pb_grpc.ControllerServiceStub(channel)

    async def close(self) -> None:
        """Close all channels."""
        await self._channels.close()
