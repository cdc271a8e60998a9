"""The public ``DashboardService``. Each panel has the permissions of a saved search."""

import operator
from collections.abc import Iterable
from copy import copy

from millstream.v1 import dashboard_service_pb2 as pb
from millstream_server.catalog.items import Items, delete_item
from millstream_server.catalog.names import invalid
from millstream_server.catalog.store import CatalogStore, CatalogTransaction
from millstream_server.cluster.topic_scope import ENTRIES_MAX, names_topic
from millstream_server.dashboards.overview import OVERVIEW_NAME, overview
from millstream_server.dashboards.validation import check_dashboards
from millstream_server.runtime.rpc.access import ANY_TOPIC, Operation, Resource, always, topics
from millstream_server.runtime.rpc.audit import Audit, clipped
from millstream_server.runtime.rpc.callers import Caller
from millstream_server.runtime.rpc.rows import MethodRow, ServiceRows


class _Dashboards(Items[pb.Dashboard, pb.Dashboard]):
    noun = "dashboard"
    collection = "dashboards"

    def revision(self, name: str) -> int:
        return self.stored[name].revision

    def visible_part(self, dashboard: pb.Dashboard) -> pb.Dashboard:
        """Return a dashboard without the panels that the caller may not see. An editor gets all
        panels, so no edit drops a hidden one."""
        permissions = self.transaction.permissions
        owner = dashboard.owner
        part = pb.Dashboard()
        part.CopyFrom(dashboard)
        part.editable = permissions.may_change(owner, _topics_of([dashboard]))
        if part.editable:
            return part
        is_super_user = self.transaction.store.authorizer.is_super_user(owner)
        del part.panels[:]
        part.panels.extend(
            panel
            for panel in dashboard.panels
            if permissions.may_see_search(owner, panel.topics, is_super_user=is_super_user)
        )
        part.hidden_panels = len(dashboard.panels) - len(part.panels)
        return part

    def _is_visible(self, item: pb.Dashboard) -> bool:
        part = self.visible_part(item)
        return part.editable or bool(_topics_of([part]))

    def _check_wanted(self, wanted: pb.Dashboard) -> None:
        self.transaction.permissions.check_reader(_topics_of([wanted]))

    def _check_change(self, item: pb.Dashboard) -> None:
        label = f"the {self._label(item.name)}"
        self.transaction.permissions.check_change(label, item.owner, _topics_of([item]))

    def _put(self, wanted: pb.Dashboard, old: pb.Dashboard | None) -> bool:
        new = _definition(wanted)
        owner = self.transaction.permissions.owner_after_edit(old.owner if old else "")
        if old and old.owner == owner and _definition(old) == new:
            return False
        new.owner = owner
        new.updated_ms = self.transaction.now_ms
        new.revision = self._next_revision(new.name)
        self.transaction.change.dashboards.append(new)
        return True

    def _set_revision(self, name: str, revision: int) -> None:
        """Do nothing: a dashboard holds its own revision."""

    def _label(self, name: str) -> str:
        return f"{self.noun} {clipped(name)!r}"


class DashboardServicer:
    """Stores dashboards in the catalog."""

    def __init__(self, store: CatalogStore) -> None:
        self._store = store

    async def apply(
        self, request: pb.ApplyDashboardsRequest, caller: Caller
    ) -> pb.ApplyDashboardsResponse:
        """Create and replace dashboards."""
        check_dashboards(request.dashboards, self._store.clock.wall_ms())
        wanted = {dashboard.name: dashboard for dashboard in request.dashboards}
        revisions = {dashboard.name: dashboard.revision for dashboard in request.dashboards}

        async def plan(transaction: CatalogTransaction) -> pb.ApplyDashboardsResponse:
            dashboards = _Dashboards(transaction)
            actions = await dashboards.apply(wanted, revisions, create_only=request.create_only)
            response = pb.ApplyDashboardsResponse()
            for name, action in actions.items():
                removed = _removed_titles(dashboards.stored.get(name, pb.Dashboard()), wanted[name])
                response.changes.add(name=name, action=action.value, removed_panels=removed)
            return response

        return await self._store.change(plan, caller, validate_only=request.validate_only)

    async def delete(
        self, request: pb.DeleteDashboardRequest, caller: Caller
    ) -> pb.DeleteDashboardResponse:
        """Delete a dashboard."""
        if request.name == OVERVIEW_NAME:
            raise invalid(f"the dashboard {OVERVIEW_NAME!r} is built in, and cannot be deleted")
        await delete_item(self._store, _Dashboards, request.name, request.revision, caller)
        return pb.DeleteDashboardResponse()

    async def list_dashboards(
        self, request: pb.ListDashboardsRequest, caller: Caller
    ) -> pb.ListDashboardsResponse:
        """Return the visible dashboards."""
        dashboards = _Dashboards(await self._store.read(caller))
        built_in = overview()
        if request.name == OVERVIEW_NAME:
            found = [built_in]
        elif request.name:
            found = [dashboards.visible_part(dashboards.visible(request.name))]
        else:
            found = [built_in]
            found += [dashboards.visible_part(one) async for one in dashboards.listed()]
        return pb.ListDashboardsResponse(dashboards=found)


def _definition(dashboard: pb.Dashboard) -> pb.Dashboard:
    """Return a dashboard without the fields that the cluster sets."""
    return pb.Dashboard(
        name=dashboard.name, panels=dashboard.panels, since=dashboard.since, filter=dashboard.filter
    )


def _removed_titles(old: pb.Dashboard, new: pb.Dashboard) -> list[str]:
    """Return the titles of the old panels that are neither kept, edited nor renamed."""
    removed, added = list(old.panels), list(new.panels)
    for is_successor in (operator.eq, _has_same_title, _differs_only_in_title):
        for panel in list(removed):
            successor = next((other for other in added if is_successor(panel, other)), None)
            if successor is not None:
                removed.remove(panel)
                added.remove(successor)
    return [panel.title for panel in removed]


def _has_same_title(panel: pb.DashboardPanel, other: pb.DashboardPanel) -> bool:
    return panel.title == other.title


def _differs_only_in_title(panel: pb.DashboardPanel, other: pb.DashboardPanel) -> bool:
    renamed = copy(panel)
    renamed.title = other.title
    return renamed == other


def _topics_of(dashboards: Iterable[pb.Dashboard]) -> list[str]:
    panels = (panel for dashboard in dashboards for panel in dashboard.panels)
    return list(dict.fromkeys(entry for panel in panels for entry in panel.topics))


def _searched(request: pb.ApplyDashboardsRequest) -> list[Resource]:
    # As for a saved search. The limit bounds the checks of a request that is not yet validated.
    named = list(filter(names_topic, _topics_of(request.dashboards)))
    return [*topics(named[:ENTRIES_MAX]), ANY_TOPIC]


def _applied(request: pb.ApplyDashboardsRequest, _: object) -> dict[str, str]:
    return {"dashboards": clipped(", ".join(dashboard.name for dashboard in request.dashboards))}


DASHBOARD_SERVICE = ServiceRows(
    pb.DESCRIPTOR.services_by_name["DashboardService"],
    MethodRow(
        "ApplyDashboards",
        DashboardServicer.apply,
        Operation.READ,
        _searched,
        Audit(details=_applied),
    ),
    MethodRow(
        "DeleteDashboard",
        DashboardServicer.delete,
        Operation.READ,
        always(ANY_TOPIC),
        Audit(details=lambda request, _: {"dashboard": clipped(request.name)}),
    ),
    MethodRow(
        "ListDashboards", DashboardServicer.list_dashboards, Operation.READ, always(ANY_TOPIC)
    ),
)
