"""The caller of a LogQL query, and the searches that run it."""

from msgspec import Struct, field

from millstream_server.runtime.rpc.callers import Caller
from millstream_server.runtime.text.tenants import topic_of_tenant
from millstream_server.search.logql.rewrites.runnable import runnable
from millstream_server.search.logql.syntax.tree import Matcher, Query
from millstream_server.search.service import Searches


class QueryContext(Struct, frozen=True):
    """One request, which ``searches`` has admitted."""

    searches: Searches
    caller: Caller
    #: If there are any, the query covers only the topic of each tenant.
    tenants: tuple[str, ...] = ()
    #: The time of the request, which is ``now`` in templates.
    now_ns: int = 0
    #: The searches add a sentence for each policy that may have removed their lines. Unlike a
    #: failed partition, such a policy does not make a metric query fail.
    policy_notes: list[str] = field(default_factory=list)
    #: The searches add a warning if records could not be decoded, or if the query misreads some
    #: versions of a schema.
    scan_notes: set[str] = field(default_factory=set)
    #: The selectors for which the query has found lines.
    matched_selectors: set[tuple[Matcher, ...]] = field(default_factory=set)

    @property
    def notes(self) -> list[str]:
        """The notes about policies and about the scans."""
        return [*self.policy_notes, *self.scan_notes]

    @property
    def tenant_topics(self) -> list[str]:
        """The topic of each tenant. Raises ServiceError."""
        return list(map(topic_of_tenant, self.tenants))

    @property
    def has_tenant_label(self) -> bool:
        """As in Loki, ``__tenant_id__`` exists only in a query of several tenants."""
        return len(self.tenants) > 1

    def runnable[Kind: Query](self, query: Kind) -> Kind:
        """Return the rewritten query. Raises LogQLError."""
        return runnable(query, self.now_ns, has_tenant_label=self.has_tenant_label)
