"""The catalog: alert rules, their destinations, saved searches, dashboards, parsers and policies.

A snapshot stores the catalog as the command that builds it from an empty one.
"""

from collections.abc import Container, Mapping
from copy import deepcopy

from msgspec import Struct, field
from msgspec.structs import replace

from millstream.v1 import alert_service_pb2 as public
from millstream.v1.dashboard_service_pb2 import Dashboard
from millstream.v1.saved_search_service_pb2 import SavedSearch
from millstream_metadata.mappings import updated
from millstream_protocol.v1 import metadata_command_pb2 as pb

#: The number of former definitions of policies that searches can mention.
ENDED_POLICIES_MAX = 200
#: The revision of an item that has not changed since an upgrade or a restore.
FIRST_REVISION = 1


class StoredDestination(Struct, frozen=True):
    """A receiver of notifications. Its representation omits the secrets: the URL and headers."""

    name: str
    kind: "public.AlertDestinationKind.ValueType"
    url: str = ""
    recipients: tuple[str, ...] = ()
    sender: str = ""
    body_template: str = ""
    content_type: str = ""
    #: Names and values, sorted.
    headers: tuple[tuple[str, str], ...] = ()

    @classmethod
    def of(cls, message: public.AlertDestination) -> "StoredDestination":
        """Convert a message."""
        return cls(
            name=message.name,
            kind=message.kind,
            url=message.url,
            recipients=tuple(dict.fromkeys(message.recipients)),
            sender=message.sender,
            body_template=message.body_template,
            content_type=message.content_type,
            headers=tuple(sorted(message.headers.items())),
        )

    def message(self) -> public.AlertDestination:
        """Return the message, with the secrets."""
        return public.AlertDestination(
            name=self.name,
            kind=self.kind,
            url=self.url,
            recipients=self.recipients,
            sender=self.sender,
            body_template=self.body_template,
            content_type=self.content_type,
            headers=dict(self.headers),
        )

    def without_secrets(self) -> "StoredDestination":
        """Return the destination for a backup or a listing."""
        return replace(self, url="", headers=())

    def size(self) -> int:
        """Return the bytes that count towards the limit of the catalog."""
        texts = [self.url, *self.recipients, self.sender, self.body_template, self.content_type]
        texts += (name + value for name, value in self.headers)
        return len("".join(texts).encode())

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
    dashboards: Mapping[str, Dashboard] = field(default_factory=dict)
    #: By collection and name.
    item_revisions: Mapping[tuple[str, str], int] = field(default_factory=dict)

    def revision_of(self, collection: str, name: str) -> int:
        """Return the revision of an item that exists."""
        return self.item_revisions.get((collection, name), FIRST_REVISION)

    def changed(self, change: pb.ChangeCatalog) -> "Catalog":
        """Return the catalog after a change."""
        # A submessage keeps its whole parent in memory, which may be a snapshot.
        rules = {record.rule.name: deepcopy(record) for record in change.rules}
        searches = {search.name: deepcopy(search) for search in change.searches}
        parsers = {record.parser.name: deepcopy(record) for record in change.parsers}
        policies = {record.policy.name: deepcopy(record) for record in change.policies}
        ended_policies = (*self.ended_policies, *map(deepcopy, change.ended_policies))
        destinations = {added.name: StoredDestination.of(added) for added in change.destinations}
        dashboards = {dashboard.name: deepcopy(dashboard) for dashboard in change.dashboards}
        removed = [(one.collection, one.name) for one in change.item_revisions if not one.revision]
        revisions = {
            (one.collection, one.name): one.revision
            for one in change.item_revisions
            if one.revision
        }
        return Catalog(
            change.revision,
            updated(self.rules, change.removed_rules, rules),
            updated(self.destinations, change.removed_destinations, destinations),
            updated(self.searches, change.removed_searches, searches),
            updated(self.parsers, change.removed_parsers, parsers),
            updated(self.policies, change.removed_policies, policies),
            ended_policies[-ENDED_POLICIES_MAX:],
            updated(self.dashboards, change.removed_dashboards, dashboards),
            updated(self.item_revisions, removed, revisions),
        )

    def with_mutes_shifted(self, shift_ms: int) -> "Catalog":
        """Move the end of each mute with a jump of the clock, so that it keeps its duration."""
        muted = [record for record in self.rules.values() if record.muted_until_ms]
        if not (shift_ms and muted):
            return self
        change = pb.ChangeCatalog(revision=self.revision + 1, rules=muted)
        for record in change.rules:
            record.muted_until_ms = max(0, record.muted_until_ms + shift_ms)
        return self.changed(change)

    def with_provider_owners(self, users: Container[str]) -> "Catalog":
        """Mark these owners of rules as users of the identity provider. A rule from before its
        owner's first login would otherwise run without groups once the user is removed."""
        change = pb.ChangeCatalog(revision=self.revision + 1)
        for record in self.rules.values():
            if record.owner.user in users and not record.owner.has_stored_credentials:
                change.rules.append(record)
                change.rules[-1].owner.is_provider_user = True
        return self.changed(change) if change.rules else self

    def snapshot(self) -> pb.ChangeCatalog:
        """Return the change that builds this catalog. Equal catalogs give equal messages."""
        return pb.ChangeCatalog(
            revision=self.revision,
            rules=[self.rules[name] for name in sorted(self.rules)],
            destinations=[self.destinations[name].message() for name in sorted(self.destinations)],
            searches=[self.searches[name] for name in sorted(self.searches)],
            parsers=[self.parsers[name] for name in sorted(self.parsers)],
            policies=[self.policies[name] for name in sorted(self.policies)],
            ended_policies=self.ended_policies,
            dashboards=[self.dashboards[name] for name in sorted(self.dashboards)],
            item_revisions=[
                pb.ItemRevision(collection=collection, name=name, revision=revision)
                for (collection, name), revision in sorted(self.item_revisions.items())
            ],
        )

    def snapshot_for_import(self) -> pb.ChangeCatalog:
        """Return the snapshot for a new cluster. Its counter starts again, so it would repeat the
        revisions that the items have here."""
        change = self.snapshot()
        del change.item_revisions[:]
        for dashboard in change.dashboards:
            dashboard.revision = FIRST_REVISION
        return change
