"""Applies quotas at the start of a gRPC, Connect or OTLP call."""

from millstream_protocol.errors import Reason, ServiceError
from millstream_server.runtime.network.channels import NODE_AGENT
from millstream_server.runtime.rpc.access import Operation
from millstream_server.runtime.rpc.account import BYTES_IN, REQUESTS
from millstream_server.runtime.rpc.callers import ANY_NODE, Caller, Context
from millstream_server.runtime.rpc.rows import MethodRow
from millstream_server.security.quotas.accounts import Accounts


class CallQuotas:
    """Implements ``CallThrottle``."""

    def __init__(self, accounts: Accounts) -> None:
        self._accounts = accounts

    @property
    def active(self) -> bool:
        """False while the cluster has no quotas."""
        return self._accounts.active

    async def admit(self, caller: Caller, row: MethodRow, context: Context, size: int) -> Caller:
        """Delay and charge a client's call, and return the caller with its account. Raises
        ServiceError if a quota is still exceeded after the delay."""
        if row.quotas is None or _is_node(caller, context):
            return caller
        account = self._accounts.of(caller)
        if account.limited:
            try:
                account.connect(caller.connection)
                await account.admit(row.quotas, size, context.time_remaining())
            except ServiceError as error:
                raise _with_reason(error, row.throttled_as) from None
            account.charge(REQUESTS, 1)
            if row.operation is Operation.WRITE:
                account.charge(BYTES_IN, size)
        return caller._replace(account=account)


def _is_node(caller: Caller, context: Context) -> bool:
    """A node has already charged the calls that it forwards. On a port that trusts every caller,
    only the user agent distinguishes nodes from clients."""
    if caller.node_id != ANY_NODE:
        return caller.node_id is not None
    agent = dict(context.invocation_metadata() or ()).get("user-agent", "")
    return str(agent).startswith(NODE_AGENT)


def _with_reason(error: ServiceError, reason: Reason) -> ServiceError:
    return ServiceError(
        reason,
        error.message,
        error.metadata,
        indeterminate=False,
        retry_after_ms=error.retry_after_ms,
    )
