"""Builds a dashboard from lines of panels."""

from collections.abc import Sequence
from dataclasses import dataclass

from grafana_foundation_sdk.builders import dashboard
from grafana_foundation_sdk.models import dashboard as model

from dashboards import links
from dashboards.panels import DATASOURCE, Panel

_WIDTH = 24


@dataclass(frozen=True)
class Line:
    """Panels side by side. Without ``widths``, they share the dashboard's width equally."""

    panels: Sequence[Panel]
    height: int = 8
    widths: Sequence[int] = ()


def board(
    uid: str,
    title: str,
    description: str,
    content: Sequence[Line | str],
    *variables: dashboard.QueryVariable | dashboard.DatasourceVariable,
) -> model.Dashboard:
    """A dashboard for one cluster. A string in ``content`` is the heading of the lines below it."""
    source = dashboard.DatasourceVariable("datasource").label("Data source").type("prometheus")
    clusters = (
        _variable("cluster", "millstream_build_info"),
        _variable("millstream_cluster", 'millstream_build_info{cluster="$cluster"}'),
    )
    built = (
        dashboard.Dashboard(title)
        .uid(uid)
        .description(description)
        .tags([links.TAG])
        .link(links.menu())
        .refresh("30s")
        .time("now-1h", "now")
        .timezone("browser")
        .tooltip(model.DashboardCursorSync.CROSSHAIR)
        .variables([source, *clusters, *variables])
    )
    for item in content:
        if isinstance(item, str):
            built.with_row(dashboard.Row(item))
            continue
        widths = item.widths or [_WIDTH // len(item.panels)] * len(item.panels)
        for panel, width in zip(item.panels, widths, strict=True):
            built.with_panel(panel.span(width).height(item.height))
    result = built.build()
    for number, placed in enumerate(result.panels or (), start=1):
        placed.id_val = number
    return result


def choice(label: str, series: str) -> dashboard.QueryVariable:
    """A variable that selects any number of a label's values, and all of them at first."""
    everything = model.VariableOption(selected=True, text="All", value="$__all")
    return (
        _variable(label, series).multi(True).include_all(True).all_value(".+").current(everything)
    )


def _variable(label: str, series: str) -> dashboard.QueryVariable:
    return (
        dashboard.QueryVariable(label)
        .label(label.capitalize().replace("_", " "))
        .datasource(DATASOURCE)
        .query(f"label_values({series}, {label})")
        .refresh(model.VariableRefresh.ON_TIME_RANGE_CHANGED)
        .sort(model.VariableSort.ALPHABETICAL_ASC)
    )
