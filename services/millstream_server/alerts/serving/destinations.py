"""The destinations of alerts in the catalog. The payload formats load with the first change."""

import asyncio
import itertools
from collections.abc import Mapping, Sequence

from msgspec.structs import replace

from millstream.v1 import alert_service_pb2 as pb
from millstream_metadata.catalog import StoredDestination, destination_kind_name
from millstream_server.catalog.items import Items
from millstream_server.catalog.names import about, invalid
from millstream_server.catalog.store import CatalogTransaction
from millstream_server.runtime.rpc.audit import listed


class Destinations(Items[StoredDestination, StoredDestination]):
    """Every caller sees the names of all destinations."""

    noun = "destination"
    collection = "destinations"

    def __init__(self, transaction: CatalogTransaction) -> None:
        super().__init__(transaction)
        # The names that the request has given itself.
        self._declared: set[str] = set()

    async def completed(self, requested: Sequence[pb.AlertDestination]) -> list[StoredDestination]:
        """Give each destination of a request a name, and the stored secrets that it omits."""
        from millstream_server.alerts.delivery.payloads.kinds import DESTINATION_KINDS, alternatives

        self._declared = {message.name for message in requested}
        known = dict(self.stored)
        destinations = []
        for message in requested:
            if not message.kind or message.kind not in pb.AlertDestinationKind.values():
                item = f"destination {message.name}".strip()
                raise invalid(f"{item}: the kind must be {alternatives(DESTINATION_KINDS)}")
            new = StoredDestination.of(message)
            new = replace(new, name=new.name or self._name_for(new, known))
            old = known.get(new.name)
            if old and not new.url:
                kept_headers = old.headers if new.kind == old.kind else ()
                new = replace(new, url=old.url, headers=new.headers or kept_headers)
            known[new.name] = new
            destinations.append(new)
            await asyncio.sleep(0)
        return destinations

    def delete(self, name: str, revision: int = 0) -> None:
        """Delete a destination that no rule uses."""
        super().delete(name, revision)
        records = self.image.catalog.rules.values()
        if used := [record.rule.name for record in records if name in record.rule.destinations]:
            rules = ", ".join(listed(sorted(used)))
            raise invalid(f"change or delete the rules that notify {name} first: {rules}")

    def _is_visible(self, item: StoredDestination) -> bool:
        return True

    def _check_change(self, item: StoredDestination) -> None:
        """Do nothing: the table of calls admits only administrators."""

    def _blocks_creation(self, old: StoredDestination) -> bool:
        # A destination from a backup has no URL, and the user creates it again.
        return bool(old.url) and old.name in self._declared

    def _put(self, wanted: StoredDestination, old: StoredDestination | None) -> bool:
        from millstream_server.alerts.serving.destination_validation import check_destination

        if wanted == old:
            return False
        with about(self._label(wanted.name) if wanted.name in self._declared else self.noun):
            if not wanted.url:
                raise invalid("a new destination needs a URL")
            check_destination(wanted)
        self.transaction.change.destinations.append(wanted.message())
        return True

    def _name_for(self, wanted: StoredDestination, known: Mapping[str, StoredDestination]) -> str:
        """Return the name of an equal destination, or else an unused name."""
        for name in sorted(known):
            if known[name] == replace(wanted, name=name):
                return name
        kind = destination_kind_name(wanted.kind).replace("_", "-")
        names = (f"{kind}-{number}" for number in itertools.count(1))
        return next(name for name in names if name not in known and name not in self._declared)
