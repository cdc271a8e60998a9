"""The public ``SavedSearchService``. A saved search grants nothing: its user runs it."""

from millstream.v1 import saved_search_service_pb2 as pb
from millstream_server.alerts.serving.validation import check_search
from millstream_server.catalog.items import Items, delete_item
from millstream_server.catalog.store import CatalogStore, CatalogTransaction
from millstream_server.cluster.topic_scope import ENTRIES_MAX, names_topic
from millstream_server.runtime.rpc.access import ANY_TOPIC, Operation, Resource, always, topics
from millstream_server.runtime.rpc.audit import Audit, clipped
from millstream_server.runtime.rpc.callers import Caller
from millstream_server.runtime.rpc.rows import MethodRow, ServiceRows


class _Searches(Items[pb.SavedSearch, pb.SavedSearch]):
    noun = "saved search"
    collection = "searches"

    def _is_visible(self, item: pb.SavedSearch) -> bool:
        permissions = self.transaction.permissions
        is_super_user = self.transaction.store.authorizer.is_super_user(item.owner)
        return permissions.may_see_search(item.owner, item.topics, is_super_user=is_super_user)

    def _check_wanted(self, wanted: pb.SavedSearch) -> None:
        self.transaction.permissions.check_reader(wanted.topics)

    def _check_change(self, item: pb.SavedSearch) -> None:
        label = f"the {self._label(item.name)}"
        self.transaction.permissions.check_change(label, item.owner, item.topics)

    def _put(self, wanted: pb.SavedSearch, old: pb.SavedSearch | None) -> bool:
        new = self.transaction.change.searches.add()
        new.CopyFrom(wanted)
        new.owner = self.transaction.permissions.owner_after_edit(old.owner if old else "")
        new.updated_ms = self.transaction.now_ms
        new.editable = False
        return True

    def _label(self, name: str) -> str:
        return f"{self.noun} {clipped(name)!r}"


class SavedSearchServicer:
    """Stores searches in the catalog."""

    def __init__(self, store: CatalogStore) -> None:
        self._store = store

    async def save(self, request: pb.SaveSearchRequest, caller: Caller) -> pb.SaveSearchResponse:
        """Create or replace a search."""
        name = request.search.name
        check_search(request.search, self._store.clock.wall_ms())

        async def plan(transaction: CatalogTransaction) -> None:
            await _Searches(transaction).apply(
                {name: request.search}, {name: request.revision}, create_only=not request.replace
            )

        await self._store.change(plan, caller)
        return pb.SaveSearchResponse()

    async def delete(
        self, request: pb.DeleteSavedSearchRequest, caller: Caller
    ) -> pb.DeleteSavedSearchResponse:
        """Delete a search."""
        await delete_item(self._store, _Searches, request.name, request.revision, caller)
        return pb.DeleteSavedSearchResponse()

    async def list_searches(
        self, request: pb.ListSavedSearchesRequest, caller: Caller
    ) -> pb.ListSavedSearchesResponse:
        """Return the visible searches."""
        searches = _Searches(await self._store.read(caller))
        permissions = searches.transaction.permissions
        response = pb.ListSavedSearchesResponse()
        async for search in searches.listed():
            response.searches.append(search)
            response.searches[-1].editable = permissions.may_change(search.owner, search.topics)
            response.revisions[search.name] = searches.revision(search.name)
        return response


def _searched(request: pb.SaveSearchRequest) -> list[Resource]:
    named = [name for name in request.search.topics[:ENTRIES_MAX] if names_topic(name)]
    return [*topics(named), ANY_TOPIC]


SAVED_SEARCH_SERVICE = ServiceRows(
    pb.DESCRIPTOR.services_by_name["SavedSearchService"],
    MethodRow(
        "SaveSearch",
        SavedSearchServicer.save,
        Operation.READ,
        _searched,
        Audit(details=lambda request, _: {"search": clipped(request.search.name)}),
    ),
    MethodRow(
        "DeleteSavedSearch",
        SavedSearchServicer.delete,
        Operation.READ,
        always(ANY_TOPIC),
        Audit(details=lambda request, _: {"search": clipped(request.name)}),
    ),
    MethodRow(
        "ListSavedSearches", SavedSearchServicer.list_searches, Operation.READ, always(ANY_TOPIC)
    ),
)
