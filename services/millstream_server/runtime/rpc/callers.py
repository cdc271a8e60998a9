"""Identifies the caller of a request.

A node is identified by its certificate or by the cluster's secret, never by the content of a
message (CVE-2018-1288), and only on the first listener. Only a node may make a call on behalf of a
client.
"""

import asyncio
from collections.abc import Callable, Hashable, Iterable, Mapping
from functools import lru_cache
from typing import Any, NamedTuple, Protocol

import grpc
from msgspec import Struct
from msgspec.structs import replace

from millstream_metadata.security.principals import NO_GROUPS
from millstream_protocol.errors import Reason, ServiceError
from millstream_server.runtime.network.addresses import client_host
from millstream_server.runtime.network.node_name import named_node
from millstream_server.runtime.network.node_secret import NODE_PROOF
from millstream_server.runtime.network.tls_principals import PrincipalMapping, default_principal
from millstream_server.runtime.network.trusted_proxies import TrustedProxies
from millstream_server.runtime.rpc.access import UNRESTRICTED, Access
from millstream_server.runtime.rpc.account import UNLIMITED, Account
from millstream_server.runtime.rpc.listener_policy import DEFAULT_LISTENER, ListenerPolicy
from millstream_server.runtime.transport.forwarding import CLIENT
from millstream_server.runtime.transport.peers import address_of

Context = grpc.aio.ServicerContext[Any, Any]

#: The metadata key with the client's principal in a forwarded call. ``CLIENT`` has its address.
PRINCIPAL = "millstream-principal-bin"
#: The metadata key with the client's user groups in a forwarded call, one per line.
USER_GROUPS = "millstream-user-groups-bin"
#: The metadata key with the name of the client's listener in a forwarded call.
LISTENER = "millstream-listener"
#: The metadata key of a call that must not be forwarded to a group's coordinator.
DIRECT = "millstream-direct"
#: The metadata key with ``Caller.has_checked_lines`` in forwarded batches, as 0 or 1.
CHECKED_LINES = "millstream-checked-lines"
#: The principal of a caller without credentials.
ANONYMOUS = ""
#: The node id of every caller of a plaintext port without authentication.
ANY_NODE = 0
# The user agent of the released Python SDK, which finds coordinators itself.
_SDK_AGENT = "millstream-python"


class Login(Struct, frozen=True):
    """The result of verifying a client's credentials."""

    user: str
    #: ``certificate``, ``password``, ``token``, ``jwt`` or ``sso``.
    method: str
    #: The wall time at which the credential expires; 0 if it does not.
    expires_at_ms: int = 0
    #: Identifies the stored credential, so that its revocation can be noticed. Never a secret.
    credential: Hashable = None
    #: The user groups that the identity provider has named, without the prefix ``Group:``.
    groups: frozenset[str] = NO_GROUPS
    #: When a JWT or a session was issued; 0 if that is unknown.
    issued_at_ms: int = 0
    #: True if a JWT lacks the claim with the groups. Its user may still have some.
    omits_groups: bool = False
    #: The possible subjects of a JWT's account; None if the user name identifies the account.
    subjects: tuple[str, ...] | None = None
    #: A readable name if the user of a session is an id.
    display_name: str = ""


class Caller(NamedTuple):
    """The client or node that made a call, on any protocol."""

    #: The name of the user, without the prefix ``User:``, or ``ANONYMOUS``.
    principal: str
    #: The caller's address: ``ipv4:HOST:PORT`` or ``ipv6:%5BHOST%5D:PORT``, as gRPC writes it.
    address: str
    #: The node at the other end of the connection; None if the call came directly from a client.
    node_id: int | None = None
    #: The event loop time at which the caller stops waiting.
    deadline_s: float | None = None
    #: True if a node forwarded the call. The principal and the address are then the client's.
    forwarded: bool = False
    #: True if the caller finds a group's coordinator itself, and expects NOT_COORDINATOR elsewhere.
    direct: bool = False
    #: None if the caller is anonymous, or was not authenticated by this node.
    login: Login | None = None
    access: Access = UNRESTRICTED
    account: Account = UNLIMITED
    #: Why the caller's certificate has no principal; empty if it has one, or if there is none.
    certificate_problem: str = ""
    #: Adds fields that only the handler knows to the audit line of the call, if it has one.
    add_to_audit: Callable[[Mapping[str, Any]], None] = lambda fields: None
    #: The listener on which the call arrived. In a forwarded call, the name is that of the
    #: client's listener.
    listener: ListenerPolicy = DEFAULT_LISTENER
    #: The principal's user groups. A forwarded call may have only those that an ACL names.
    groups: frozenset[str] = NO_GROUPS
    #: The address of the trusted proxy that has named the host in ``address``, if there is one.
    proxy: str = ""
    #: True if a broker has applied the policies to the whole lines of all records of the call.
    has_checked_lines: bool = False
    #: The header ``X-Scope-OrgID``, with which senders name a tenant of Loki. It grants no access.
    tenant: str = ""

    def logged_in(self, login: Login) -> "Caller":
        """Return the caller with the identity that its credentials have proved."""
        return self._replace(principal=login.user, groups=login.groups, login=login)

    @property
    def host(self) -> str:
        """The caller's IP address, as it appears in ACLs."""
        return client_host(self.address)

    @property
    def connection(self) -> str:
        """The address from which the caller, or its proxy, has connected."""
        return self.proxy or self.address

    @property
    def from_node(self) -> bool:
        """True if a node of this cluster sent the call, for itself or for a client."""
        return self.node_id is not None

    def check_is_node(self, node_id: int) -> None:
        """Raise ServiceError PERMISSION_DENIED unless the node with this id sent the call."""
        if self.node_id not in (node_id, ANY_NODE):
            raise ServiceError(
                Reason.PERMISSION_DENIED,
                f"the certificate or secret does not belong to node {node_id}",
            )

    def remaining_s(self) -> float | None:
        """Return the time until the deadline, or None if the call has no deadline."""
        if self.deadline_s is None:
            return None
        return max(0.0, self.deadline_s - asyncio.get_running_loop().time())


class NodeProofs(Protocol):
    """Verifies the proofs of the cluster secret."""

    def node_id(self, host: str, proof: str) -> int | None:
        """Return the node that a proof belongs to, or None if the proof is wrong. Raises a
        retriable ServiceError if the host has sent too many wrong proofs."""


class Callers:
    """Identifies the callers of a gRPC port."""

    def __init__(
        self,
        cluster_id: str | None = None,
        proofs: NodeProofs | None = None,
        mapping: PrincipalMapping | None = None,
        listener: ListenerPolicy = DEFAULT_LISTENER,
        proxies: TrustedProxies | None = None,
    ) -> None:
        """With a ``cluster_id``, a caller is a node only if it has the certificate of a node of
        that cluster. With ``proofs``, it must send a proof of the cluster secret. Otherwise every
        caller is treated as a node, which is safe only on a trusted network. ``mapping`` applies to
        the certificates of clients. On a ``listener`` with a name, no caller is a node."""
        self.listener = listener
        self._cluster_id = cluster_id
        self._proofs = proofs
        self._proxies = proxies
        self._mapping = mapping or PrincipalMapping()

    def node_id(self, context: Context) -> int | None:
        """Return the id of the node at the other end of the connection, or None for a client."""
        try:
            return self.verified_node_id(context)
        except ServiceError:
            return None

    def verified_node_id(self, context: Context) -> int | None:
        """Like ``node_id``, but raises ServiceError if the host has sent too many wrong proofs."""
        if self.listener.name:
            return None
        if self._proofs is not None:
            metadata: dict[str, Any] = dict(context.invocation_metadata() or ())
            if NODE_PROOF not in metadata:
                return None
            return self._proofs.node_id(client_host(context.peer()), metadata[NODE_PROOF])
        if self._cluster_id is None:
            return ANY_NODE
        # Only the verified DNS names identify a node. The subject and other names do not.
        return _node_id(self._cluster_id, tuple(context.auth_context().get("peer_dns", ())))

    def is_client_certificate(self, names: Mapping[str, Iterable[bytes]]) -> bool:
        """Return True unless the names in a certificate identify a node of this cluster."""
        dns_names = tuple(names.get("peer_dns", ()))
        return self._cluster_id is None or _node_id(self._cluster_id, dns_names) is None

    def host_behind_proxy(self, context: Context) -> str:
        """Return the client's IP address if a trusted proxy names it, or else the empty string."""
        if self._proxies is None:
            return ""
        return self._proxies.forwarded_host(context.peer(), context.invocation_metadata() or ())

    def identify(self, context: Context) -> Caller:
        """Return the caller of a call. Raises ServiceError like ``NodeProofs``."""
        node_id = self.verified_node_id(context)
        metadata: dict[str, Any] = dict(context.invocation_metadata() or ())
        remaining_s = context.time_remaining()
        deadline_s = (
            None if remaining_s is None else asyncio.get_running_loop().time() + remaining_s
        )
        direct = DIRECT in metadata or _SDK_AGENT in metadata.get("user-agent", "")
        forwarded = node_id is not None and CLIENT in metadata
        address = (forwarded and metadata[CLIENT]) or context.peer()
        proxy = ""
        if not forwarded and (host := self.host_behind_proxy(context)):
            proxy = address
            # The proxy's port tells the client's connections apart.
            address = address_of((host, int(proxy.rpartition(":")[2])))
        problem = ""
        groups = NO_GROUPS
        if node_id == ANY_NODE:  # any client could have sent the metadata
            principal = ANONYMOUS
        elif forwarded:
            principal = metadata.get(PRINCIPAL, b"").decode(errors="replace")
            if USER_GROUPS in metadata:
                groups = frozenset(metadata[USER_GROUPS].decode(errors="replace").split("\n"))
        elif node_id is not None:
            principal = default_principal(context.auth_context())
        else:
            principal, problem = self._mapping.apply(context.auth_context())
        listener = self.listener
        if forwarded and LISTENER in metadata:
            listener = replace(listener, name=metadata[LISTENER])
        return Caller(
            principal,
            address,
            node_id,
            deadline_s,
            forwarded,
            direct,
            certificate_problem=problem,
            listener=listener,
            groups=groups,
            proxy=proxy,
            has_checked_lines=forwarded and metadata.get(CHECKED_LINES) == "1",
            tenant=metadata.get("x-scope-orgid", ""),
        )


@lru_cache(maxsize=256)
def _node_id(cluster_id: str, dns_names: tuple[bytes, ...]) -> int | None:
    node = named_node(name.decode("ascii", "replace") for name in dns_names)
    return node.node_id if node is not None and node.cluster_id == cluster_id else None
