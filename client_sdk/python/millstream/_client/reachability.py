"""Explains which node a client cannot reach, and which setting of that node to change.

Clients connect to the addresses that nodes advertise (``advertised.listeners``). Behind a port
mapping or from another network, the bootstrap address may be reachable while the advertised address
is not. Without an explanation, the client would seem to hang until its timeouts expire.
"""

from collections.abc import Collection

from millstream._client.cluster import ClusterCache, NodeInfo
from millstream._errors import MillstreamError
from millstream._errors.status import from_status, is_silence
from millstream._loggers import get_logger

_log = get_logger("millstream.reach")


class Reachability:
    """Tracks which addresses have responded to a client."""

    def __init__(self, bootstrap: Collection[str], cluster: ClusterCache) -> None:
        self._bootstrap = bootstrap
        self._cluster = cluster
        self._answered: set[str] = set()
        # The explanation for each advertised address that has never responded, newest last.
        self._unreached: dict[str, str] = {}

    def answered(self, address: str) -> None:
        """Record a response, which shows that later failures are not caused by a wrong address."""
        if address not in self._answered:
            self._answered.add(address)
            self._unreached.pop(address, None)

    def error(self, address: str, failure: BaseException) -> MillstreamError:
        """Return the error for a failed call or stream to an address.

        If a node advertises the address and it has never responded, the error says so. The first
        such error is also logged immediately, because the caller may retry until its timeouts
        expire.
        """
        error = from_status(failure)
        if error is failure or not is_silence(failure):
            return error
        if address in self._answered:
            return error
        node = next((one for one in self._nodes() if one.address == address), None)
        if node is None or address in self._bootstrap:
            return error
        verb = "did not respond" if error.code == "TIMED_OUT" else "cannot be reached"
        text = (
            f"node {node.node_id} {verb} at {address}, the address it advertises"
            f" ({error.message}); if the node is up, set its advertised.listeners to an address"
            " this client can connect to"
        )
        if address not in self._unreached:
            _log.warning("%s", text)
        self._unreached[address] = text
        details = {**error.details, "node_id": str(node.node_id), "advertised_address": address}
        return type(error)(text, indeterminate=error.indeterminate, details=details)

    def explain(self, text: str) -> str:
        """Return ``text``, followed by any unreachable address that may be the cause."""
        advertised = {node.address for node in self._nodes()}
        reasons = [
            reason for address, reason in tuple(self._unreached.items()) if address in advertised
        ]
        return "; ".join((text, *reasons[-1:]))

    def _nodes(self) -> tuple[NodeInfo, ...]:
        return tuple(self._cluster.nodes.values())
