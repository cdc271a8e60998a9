"""The caller of a LogQL query, and the searches that run it."""

from msgspec import Struct, field

from millstream_server.runtime.rpc.callers import Caller
from millstream_server.search.service import Searches


class QueryContext(Struct, frozen=True):
    """One request, which ``searches`` has admitted."""

    searches: Searches
    caller: Caller
    #: If there are any, the query covers only the topic ``logs.NAME`` of each tenant.
    tenants: tuple[str, ...] = ()
    #: The searches add a sentence for each policy that may have removed their lines. Unlike a
    #: failed partition, such a policy does not make a metric query fail.
    policy_notes: list[str] = field(default_factory=list)

    @property
    def tenant_topics(self) -> list[str]:
        """The topic of each tenant."""
        return [f"logs.{tenant}" for tenant in self.tenants]
