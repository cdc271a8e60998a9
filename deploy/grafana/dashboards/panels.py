"""Builds tiles, graphs and timelines. Queries are given as a mapping from legend to expression."""

from collections.abc import Mapping

from grafana_foundation_sdk.builders import (
    common,
    dashboard,
    logs,
    prometheus,
    stat,
    statetimeline,
    table,
    timeseries,
)
from grafana_foundation_sdk.models import common as options
from grafana_foundation_sdk.models import dashboard as model

from dashboards import links, style

DATASOURCE = model.DataSourceRef(type_val="prometheus", uid="$datasource")

Panel = stat.Panel | timeseries.Panel | statetimeline.Panel | table.Panel | logs.Panel


def query(index: int, expression: str) -> prometheus.Dataquery:
    return prometheus.Dataquery().ref_id(ref_id(index)).expr(expression)


def ref_id(index: int) -> str:
    return chr(ord("A") + index)


def titled[AnyPanel: (stat.Panel, timeseries.Panel, statetimeline.Panel, table.Panel)](
    panel: AnyPanel, title: str, description: str
) -> AnyPanel:
    return panel.title(title).description(description).datasource(DATASOURCE)


def tile(
    title: str,
    description: str,
    queries: str | Mapping[str, str],
    limits: style.Limits = style.NO_LIMITS,
    unit: str = "short",
) -> stat.Panel:
    """Current values.

    The queries are instant queries. A range query would keep showing the last value of a node that
    has stopped reporting.
    """
    panel = (
        titled(stat.Panel(), title, description)
        .unit(unit)
        .thresholds(style.thresholds(limits))
        .color_scheme(dashboard.FieldColor().mode(model.FieldColorModeId.THRESHOLDS))
        .mappings([style.unknown_if_missing()])
        .color_mode(options.BigValueColorMode.VALUE)
        .graph_mode(options.BigValueGraphMode.NONE)
        .text_mode(options.BigValueTextMode.AUTO)
        .orientation(options.VizOrientation.AUTO)
        .reduce_options(common.ReduceDataOptions().calcs(["lastNotNull"]).values(False))
    )
    legends = {title: queries} if isinstance(queries, str) else queries
    for index, (legend, expression) in enumerate(legends.items()):
        panel.with_target(query(index, expression).legend_format(legend).instant())
    return panel


def name_tile(title: str, description: str, expression: str, limits: style.Limits) -> stat.Panel:
    """The label ``name`` of each series, on a background whose color depends on its value."""
    return (
        tile(title, description, {"{{name}}": expression}, limits, "none")
        .text_mode(options.BigValueTextMode.NAME)
        .color_mode(options.BigValueColorMode.BACKGROUND)
    )


def state_tile(title: str, description: str, expression: str, states: style.States) -> stat.Panel:
    """The text of the state that the expression returns, on a background of the state's color."""
    return (
        tile(title, description, expression, unit="none")
        .mappings([style.value_map(states)])
        .color_mode(options.BigValueColorMode.BACKGROUND)
    )


def graph(
    title: str,
    description: str,
    queries: Mapping[str, str],
    unit: str = "short",
    limits: style.Limits | None = None,
) -> timeseries.Panel:
    """Values over time. A series links to the topic or group in its legend."""
    panel = (
        titled(timeseries.Panel(), title, description)
        .unit(unit)
        .min(0)
        .fill_opacity(10)
        .color_scheme(dashboard.FieldColor().mode(model.FieldColorModeId.PALETTE_CLASSIC))
        .legend(_legend(shown=True))
        .tooltip(
            common.VizTooltipOptions()
            .mode(options.TooltipDisplayMode.MULTI)
            .sort(options.SortOrder.DESCENDING)
        )
    )
    if limits is not None:
        dashed = common.GraphThresholdsStyleConfig().mode(options.GraphThresholdsStyleMode.DASHED)
        panel.thresholds(style.thresholds(limits)).thresholds_style(dashed)
    for index, (legend, expression) in enumerate(queries.items()):
        panel.with_target(query(index, expression).legend_format(legend).range())
    return panel.data_links(
        [
            links.to_details(label, f"__field.labels.{label}")
            for label in links.DETAILS
            if all("{{" + label + "}}" in legend for legend in queries)
        ]
    )


def timeline(
    title: str, description: str, legend: str, expression: str, states: style.States
) -> statetimeline.Panel:
    """A colored band for each series, which shows its state over time."""
    return (
        titled(statetimeline.Panel(), title, description)
        .with_target(query(0, expression).legend_format(legend).range())
        .mappings([style.value_map(states)])
        # With the default color scheme, the panel shows threshold ranges instead of the mappings.
        .color_scheme(
            dashboard.FieldColor().mode(model.FieldColorModeId.FIXED).fixed_color(style.UNKNOWN)
        )
        .merge_values(True)
        .show_value(options.VisibilityMode.AUTO)
        .legend(_legend(shown=False))
        .tooltip(
            common.VizTooltipOptions()
            .mode(options.TooltipDisplayMode.SINGLE)
            .sort(options.SortOrder.NONE)
        )
    )


def _legend(*, shown: bool) -> common.VizLegendOptions:
    return (
        common.VizLegendOptions()
        .show_legend(shown)
        .display_mode(options.LegendDisplayMode.LIST)
        .placement(options.LegendPlacement.BOTTOM)
    )
