"""The catalog: a cluster's alert rules, their destinations, saved searches, parsers and policies.

A snapshot stores the catalog as the command that builds it from an empty one.
"""

from collections.abc import Mapping
from copy import deepcopy

from msgspec import Struct, field

from millstream.v1 import alert_service_pb2 as public
from millstream.v1.saved_search_service_pb2 import SavedSearch
from millstream_metadata.mappings import updated
from millstream_protocol.v1 import metadata_command_pb2 as pb

#: The number of former definitions of policies that searches can mention.
ENDED_POLICIES_MAX = 200


class StoredDestination(Struct, frozen=True):
    """A receiver of notifications. Its representation omits the URL, which is a secret."""

    name: str
    kind: "public.AlertDestinationKind.ValueType"
    url: str

    def __repr__(self) -> str:
        return f"Destination({self.name!r})"


def destination_kind_name(kind: "public.AlertDestinationKind.ValueType") -> str:
    """Return ``slack`` for ALERT_DESTINATION_KIND_SLACK. Raises ValueError for an unknown kind."""
    return public.AlertDestinationKind.Name(kind).removeprefix("ALERT_DESTINATION_KIND_").lower()


class Catalog(Struct, frozen=True):
    """The items by name. Images share the messages, so they must never be modified."""

    #: The number of changes so far.
    revision: int = 0
    rules: Mapping[str, pb.AlertRuleRecord] = field(default_factory=dict)
    destinations: Mapping[str, StoredDestination] = field(default_factory=dict)
    searches: Mapping[str, SavedSearch] = field(default_factory=dict)
    parsers: Mapping[str, pb.ParserRecord] = field(default_factory=dict)
    policies: Mapping[str, pb.PolicyRecord] = field(default_factory=dict)
    #: The oldest first.
    ended_policies: tuple[pb.EndedPolicy, ...] = ()

    def changed(self, change: pb.ChangeCatalog) -> "Catalog":
        """Return the catalog after a change."""
        # A submessage keeps its whole parent in memory, which may be a snapshot.
        rules = {record.rule.name: deepcopy(record) for record in change.rules}
        searches = {search.name: deepcopy(search) for search in change.searches}
        parsers = {record.parser.name: deepcopy(record) for record in change.parsers}
        policies = {record.policy.name: deepcopy(record) for record in change.policies}
        ended_policies = (*self.ended_policies, *map(deepcopy, change.ended_policies))
        destinations = {
            added.name: StoredDestination(added.name, added.kind, added.url)
            for added in change.destinations
        }
        return Catalog(
            change.revision,
            updated(self.rules, change.removed_rules, rules),
            updated(self.destinations, change.removed_destinations, destinations),
            updated(self.searches, change.removed_searches, searches),
            updated(self.parsers, change.removed_parsers, parsers),
            updated(self.policies, change.removed_policies, policies),
            ended_policies[-ENDED_POLICIES_MAX:],
        )

    def snapshot(self) -> pb.ChangeCatalog:
        """Return the change that builds this catalog. Equal catalogs give equal messages."""
        return pb.ChangeCatalog(
            revision=self.revision,
            rules=[self.rules[name] for name in sorted(self.rules)],
            destinations=[
                public.AlertDestination(name=name, kind=destination.kind, url=destination.url)
                for name, destination in sorted(self.destinations.items())
            ],
            searches=[self.searches[name] for name in sorted(self.searches)],
            parsers=[self.parsers[name] for name in sorted(self.parsers)],
            policies=[self.policies[name] for name in sorted(self.policies)],
            ended_policies=self.ended_policies,
        )
