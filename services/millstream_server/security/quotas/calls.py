"""Applies quotas at the start of a gRPC, Connect or OTLP call."""

from millstream_protocol.errors import Reason, ServiceError
from millstream_server.runtime.network.channels import NODE_AGENT
from millstream_server.runtime.rpc.access import Operation
from millstream_server.runtime.rpc.account import BYTES_IN, REQUESTS, SEARCH_TIME, WRITING
from millstream_server.runtime.rpc.callers import ANY_NODE, Caller, Context
from millstream_server.runtime.rpc.rows import Row
from millstream_server.security.quotas.accounts import Accounts

# Throttling must not cause a rebalance or a restart, or prevent the repair of a wrong quota.
_EXEMPT = frozenset({"Session", "Check", "Watch", "AlterQuotas", "ListQuotas"})
# The quotas that the start of a call waits for, if they are not only ``REQUESTS``. A Produce stream
# waits for its quotas itself, without a time limit.
_AWAITED = {"Publish": WRITING, "Export": WRITING, "Search": (REQUESTS, SEARCH_TIME), "Produce": ()}


class CallQuotas:
    """Implements ``Throttle``."""

    def __init__(self, accounts: Accounts) -> None:
        self._accounts = accounts

    @property
    def active(self) -> bool:
        """See ``Throttle``."""
        return self._accounts.active

    async def admit(self, caller: Caller, row: Row, context: Context, size: int) -> Caller:
        """See ``Throttle``."""
        if row.method in _EXEMPT or _is_node(caller, context):
            return caller
        account = self._accounts.of(caller)
        if account.limited:
            try:
                account.connect(caller.address)
                awaited = _AWAITED.get(row.method, (REQUESTS,))
                await account.admit(awaited, size, context.time_remaining())
            except ServiceError as error:
                raise _for_exporters(error) if row.method == "Export" else error from None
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


def _for_exporters(error: ServiceError) -> ServiceError:
    """Every OTLP exporter retries after UNAVAILABLE, but some drop logs after THROTTLED."""
    return ServiceError(
        Reason.UNAVAILABLE,
        error.message,
        error.metadata,
        indeterminate=False,
        retry_after_ms=error.retry_after_ms,
    )
