"""Admin operations on dashboards."""

from collections.abc import Iterable, Mapping
from dataclasses import asdict, fields
from typing import Any

from millstream._admin.alerts.messages import build
from millstream._admin.catalog_calls import call_for, known_revisions
from millstream._admin.dashboards.types import Dashboard, DashboardChange, DashboardPanel
from millstream._admin.operation import Operation
from millstream._client.moments import received_time_text
from millstream._errors import InvalidRequestError
from millstream.shared.rpc_method import method_of
from millstream.v1 import dashboard_service_pb2 as pb

_APPLY = method_of(pb.ApplyDashboardsRequest, pb.ApplyDashboardsResponse)
_LIST = method_of(pb.ListDashboardsRequest, pb.ListDashboardsResponse)
# A retry would fail if the first attempt has succeeded.
_APPLY_ONCE = method_of(pb.ApplyDashboardsRequest, pb.ApplyDashboardsResponse, idempotent=False)
_DELETE = method_of(pb.DeleteDashboardRequest, pb.DeleteDashboardResponse, idempotent=False)
_KINDS = {
    name.removeprefix("DASHBOARD_PANEL_KIND_").lower(): number
    for name, number in pb.DashboardPanelKind.items()
    if number
}
_KIND_NAMES = {number: name for name, number in _KINDS.items()}


async def apply_dashboards(
    operation: Operation,
    dashboards: Iterable[Dashboard],
    *,
    create_only: bool,
    validate_only: bool,
    revisions: Mapping[str, int] | None,
) -> list[DashboardChange]:
    """Create and replace dashboards atomically, and return the outcome for each."""
    revisions = known_revisions(revisions)
    messages = [_dashboard_message(one, revisions.get(one.name, 0)) for one in dashboards]
    if surplus := revisions.keys() - {message.name for message in messages}:
        raise InvalidRequestError(
            f"the dashboard {min(surplus)!r} has a revision, but no definition"
        )
    response = await call_for(
        operation,
        _APPLY_ONCE if create_only or revisions else _APPLY,
        dashboards=messages,
        create_only=create_only,
        validate_only=validate_only,
    )
    return [
        DashboardChange(change.name, change.action, tuple(change.removed_panels))
        for change in response.changes
    ]


async def list_dashboards(operation: Operation, name: str = "") -> list[Dashboard]:
    """Return the dashboards that the client may see, or the one with a name."""
    response = await call_for(operation, _LIST, name=name)
    for message in response.dashboards:
        message.since = received_time_text(message.since)
    return [
        Dashboard(**{**_values(Dashboard, message), "panels": map(_panel, message.panels)})
        for message in response.dashboards
    ]


async def describe_dashboard(operation: Operation, name: str) -> Dashboard:
    """Return the dashboard with a name."""
    if not name:
        raise InvalidRequestError("the name of a dashboard cannot be empty")
    return (await list_dashboards(operation, name))[0]


async def delete_dashboard(operation: Operation, name: str, revision: int) -> None:
    """Delete a dashboard."""
    await call_for(operation, _DELETE, name=name, revision=revision)


def _dashboard_message(dashboard: Dashboard, revision: int) -> pb.Dashboard:
    return build(
        pb.Dashboard,
        name=dashboard.name,
        panels=list(map(_panel_message, dashboard.panels)),
        since=dashboard.since,
        filter=dashboard.filter,
        revision=revision,
    )


def _panel_message(panel: DashboardPanel) -> pb.DashboardPanel:
    if panel.kind not in _KINDS:
        raise InvalidRequestError(
            f"panel {panel.title!r}: the kind must be one of {', '.join(_KINDS)}"
        )
    return build(pb.DashboardPanel, **asdict(panel) | {"kind": _KINDS[panel.kind]})


def _panel(message: pb.DashboardPanel) -> DashboardPanel:
    kind = _KIND_NAMES.get(message.kind, "unknown")
    return DashboardPanel(**{**_values(DashboardPanel, message), "kind": kind})


def _values(kind: type[Dashboard | DashboardPanel], message: object) -> dict[str, Any]:
    return {field.name: getattr(message, field.name) for field in fields(kind)}
