"""The voters of the metadata quorum as far as a node knows, and its connections to them."""

from collections.abc import Callable, Mapping, Sequence

from millstream_protocol.v1 import controller_service_pb2_grpc as pb_grpc
from millstream_raft.membership.members import Membership
from millstream_server.runtime.network.channels import Dial, NodeChannels, dial_plaintext


class MetadataChannels:
    """gRPC stubs of the metadata nodes, by address. The configured nodes serve only for the first
    contact, which reveals the voters."""

    def __init__(
        self,
        bootstrap: Sequence[tuple[int, str]],
        dial: Dial = dial_plaintext,
        stored: Membership | None = None,
        store: Callable[[Membership], None] = lambda _: None,
    ) -> None:
        """``stored`` is the last membership that was passed to ``store`` before a restart."""
        if not bootstrap:
            raise ValueError("no metadata nodes are configured")
        self._configured = dict(bootstrap)
        self._known = stored or Membership(0, self._configured)
        self._store = store
        # Every address that was ever known, because a call to a former voter may be in progress.
        self._node_ids = {
            address: node_id for node_id, address in (*bootstrap, *self._known.voters.items())
        }
        self._addresses = list(self._node_ids)
        self._channels = NodeChannels(dial)

    @property
    def voters(self) -> Mapping[int, str]:
        """The address of each voter, by node id."""
        return self._known.voters

    @property
    def membership_index(self) -> int:
        """The index of the membership that ``voters`` comes from."""
        return self._known.index

    @property
    def addresses(self) -> list[str]:
        """The addresses to try: those of the voters, and until the first contact also the
        configured ones."""
        return list(self._addresses)

    def start_over(self) -> None:
        """Try the configured nodes again too, because none of the known voters responds."""
        self._addresses = list(dict.fromkeys([*self.voters.values(), *self._configured.values()]))

    def learn(self, membership: Membership) -> bool:
        """Take a committed membership from a metadata node. False if a newer one is known."""
        if membership.index < self._known.index:
            return False
        # Until the first change, each node has its own addresses for the voters.
        preferred = {} if membership.index else self._configured
        voters = {
            node_id: address
            for node_id, sent in membership.voters.items()
            if (address := preferred.get(node_id) or sent or self.voters.get(node_id))
        }
        if not voters:
            return True
        before, self._known = self._known, Membership(membership.index, voters)
        self._node_ids |= {address: node_id for node_id, address in voters.items()}
        self._addresses = list(voters.values())
        if membership.index and self._known != before:
            self._store(self._known)
        return True

    def address_of(self, node_id: int) -> str | None:
        """Address of a voter; None for other nodes."""
        return self.voters.get(node_id)

    def node_id_at(self, address: str) -> int:
        """Id of the metadata node at a known address."""
        return self._node_ids[address]

    def is_known(self, address: str) -> bool:
        """True for the address of a metadata node. Hints to other addresses are ignored."""
        return address in self._node_ids

    def stub(self, address: str) -> "pb_grpc.ControllerServiceAsyncStub":
        """Stub for calls to a metadata node. Raises KeyError for an address that is not known."""
        channel = self._channels.to(self._node_ids[address], address)
        return pb_grpc.ControllerServiceStub(channel)

    async def close(self) -> None:
        """Close all channels."""
        await self._channels.close()
