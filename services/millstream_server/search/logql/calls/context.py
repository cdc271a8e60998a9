"""The caller of a LogQL query, and the searches that run it."""

from typing import NamedTuple

from millstream_server.runtime.rpc.callers import Caller
from millstream_server.search.service import Searches


class QueryContext(NamedTuple):
    """One request, which ``searches`` has admitted."""

    searches: Searches
    caller: Caller
    #: If there are any, the query covers only the topic ``logs.NAME`` of each tenant.
    tenants: tuple[str, ...] = ()

    @property
    def tenant_topics(self) -> list[str]:
        """The topic of each tenant."""
        return [f"logs.{tenant}" for tenant in self.tenants]
