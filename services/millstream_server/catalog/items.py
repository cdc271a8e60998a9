"""Applies, lists and deletes the items of the catalog, in the same way for every kind.

A client that edits an item sends the *revision* that it has read. The broker compares it with the
revision in its image, and the change is committed only if the catalog is still that of the image.
Otherwise ``CatalogStore.change`` starts again, so the comparison and the write are atomic.

A new revision comes from the counter of the whole catalog. An item that is deleted and recreated
therefore never gets a revision that it had before.
"""

import asyncio
from abc import ABC, abstractmethod
from collections.abc import AsyncIterator, Callable, Iterable, Mapping
from enum import StrEnum
from typing import Any, ClassVar

from millstream_protocol.errors import Reason, ServiceError
from millstream_server.catalog.names import invalid, printable_name
from millstream_server.catalog.store import CatalogStore, CatalogTransaction
from millstream_server.runtime.rpc.callers import Caller


class Action(StrEnum):
    """The effect of applying one item."""

    CREATED = "created"
    UPDATED = "updated"
    UNCHANGED = "unchanged"

    def names_in(self, actions: Mapping[str, "Action"]) -> list[str]:
        """Return the names of the items with this effect."""
        return [name for name, action in actions.items() if action is self]


class Items[Wanted, Stored](ABC):
    """The items of one kind in one transaction. The methods raise ServiceError."""

    noun: ClassVar[str]
    #: The name of the kind's field in ``Catalog`` and ``ChangeCatalog``.
    collection: ClassVar[str]

    def __init__(self, transaction: CatalogTransaction) -> None:
        self.transaction = transaction
        self.image = transaction.image
        #: All items before the transaction, including those that the caller may not see.
        self.stored: Mapping[str, Stored] = getattr(self.image.catalog, self.collection)

    async def apply(
        self, wanted: Mapping[str, Wanted], revisions: Mapping[str, int], *, create_only: bool
    ) -> dict[str, Action]:
        """Create and replace items, and return the effect on each. All keys are names."""
        if surplus := revisions.keys() - wanted.keys():
            raise invalid(f"the {self._label(min(surplus))} has a revision, but no definition")
        actions = {}
        for name, item in wanted.items():
            self._check_wanted(item)
            old = self.stored.get(name)
            if old is not None:
                if create_only and self._blocks_creation(old):
                    raise ServiceError(
                        Reason.RESOURCE_ALREADY_EXISTS, f"the {self._label(name)} already exists"
                    )
                self._check_change(old)
            self._check_revision(name, revisions.get(name, 0))
            if self._put(item, old):
                self._set_revision(name, self._next_revision(name))
                actions[name] = Action.CREATED if old is None else Action.UPDATED
            else:
                actions[name] = Action.UNCHANGED
            await asyncio.sleep(0)
        return actions

    def delete(self, name: str, revision: int = 0) -> None:
        """Delete an item."""
        self.editable(name, revision)
        getattr(self.transaction.change, f"removed_{self.collection}").append(name)
        self._set_revision(name, 0)

    async def listed(self, names: Iterable[str] | None = None) -> AsyncIterator[Stored]:
        """Yield the items that the caller may see, sorted by name. ``names`` selects some."""
        for name in sorted(self.stored if names is None else names):
            if self._is_visible(self.stored[name]):
                yield self.stored[name]
            await asyncio.sleep(0)  # each pattern may be matched with all topics

    def visible(self, name: str) -> Stored:
        """Return an item. The error does not reveal whether a hidden item has the name."""
        item = self.stored.get(name)
        if item is None or not self._is_visible(item):
            permissions = self.transaction.permissions
            suffix = "" if permissions.is_admin else f" that {permissions.principal} may see"
            raise ServiceError(Reason.UNKNOWN_RESOURCE, f"there is no {self._label(name)}{suffix}")
        return item

    def editable(self, name: str, revision: int) -> Stored:
        """Return an item that the caller may change, and that still has the revision, if any."""
        item = self.visible(name)
        self._check_change(item)
        self._check_revision(name, revision)
        return item

    def revision(self, name: str) -> int:
        """Return the revision of a stored item."""
        return self.image.catalog.revision_of(self.collection, name)

    @abstractmethod
    def _is_visible(self, item: Stored) -> bool:
        """True if the caller may see at least a part of the item."""

    @abstractmethod
    def _check_change(self, item: Stored) -> None:
        """Raise PERMISSION_DENIED unless the caller may replace and delete the item."""

    @abstractmethod
    def _put(self, wanted: Wanted, old: Stored | None) -> bool:
        """Add the item to the transaction's change, or return False if it already is as wanted."""

    def _check_wanted(self, wanted: Wanted) -> None:  # noqa: B027 - optional
        """Reject a definition, before any error can reveal that its name is in use."""

    def _blocks_creation(self, old: Stored) -> bool:
        return True

    def _label(self, name: str) -> str:
        return f"{self.noun} {printable_name(name)}"

    def _next_revision(self, name: str) -> int:
        # The stored revision of a restored dashboard may be beyond the catalog's counter.
        own = self.revision(name) if name in self.stored else 0
        return max(self.image.catalog.revision, own) + 1

    def _set_revision(self, name: str, revision: int) -> None:
        revisions = self.transaction.change.item_revisions
        revisions.add(collection=self.collection, name=name, revision=revision)

    def _check_revision(self, name: str, expected: int) -> None:
        current = self.revision(name) if name in self.stored else None
        if expected in (0, current):
            return
        raise ServiceError(
            Reason.VERSION_CONFLICT,
            f"the {self._label(name)} was {'changed' if current else 'deleted'} meanwhile, so your "
            "change was not saved",
            {"retry": "NEVER"},
        )


async def delete_item(
    store: CatalogStore,
    kind: Callable[[CatalogTransaction], Items[Any, Any]],
    name: str,
    revision: int,
    caller: Caller,
) -> None:
    """Delete an item in a transaction of its own. Raises ServiceError."""

    async def plan(transaction: CatalogTransaction) -> None:
        kind(transaction).delete(name, revision)

    await store.change(plan, caller)
