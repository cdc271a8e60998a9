"""The overview's panels about the alert rules on log lines."""

from dashboards.panels import Panel, graph
from dashboards.promql import by, metric, rate, top_gauges

_NO_RULES = "No rule is evaluated"


def graphs() -> list[Panel]:
    deliveries = rate(metric("alert_deliveries_total"))
    return [
        graph(
            "Alert rules by state",
            "A failing rule cannot be evaluated. `millstream alert list` shows the reason.",
            {"{{state}}": by("sum", "state", by("max", "rule, state", metric("alert_state")))},
        )
        .decimals(0)
        .no_value(_NO_RULES),
        graph(
            "Values of alert rules",
            "The count or statistic of the rules with the highest values, for their worst groups.",
            {"{{rule}}": top_gauges("max", "rule", metric("alert_value"))},
        ).no_value(_NO_RULES),
        graph(
            "Alert notifications",
            "Deliveries per minute. A failed attempt is retried, and a dropped one is lost.",
            {"{{result}}": by("sum", "result", f"60 * {deliveries}")},
            "cpm",
        ).no_value("No destination"),
    ]
