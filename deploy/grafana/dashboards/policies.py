"""The overview's panels about the policies, which mask and drop lines."""

from dashboards.panels import Panel, graph
from dashboards.promql import TOP, metric, per_node, rate, top_rates

_NO_LINES = "No policy has affected a line"


def graphs() -> list[Panel]:
    failures = rate(metric("policy_failed_appends_total"))
    errors = top_rates("policy", metric("policy_dropped_errors_total"))
    return [
        graph(
            "Lines by policy",
            f"Lines per second that are masked or dropped, for the {TOP} busiest policies.",
            {
                "{{policy}}": top_rates("policy", metric("policy_records_total")),
                "{{policy}}: dropped errors": errors,
            },
        ).no_value(_NO_LINES),
        graph(
            "Bytes by policy",
            "Bytes per second of the masked or dropped lines, as they were sent.",
            {"{{policy}}": top_rates("policy", metric("policy_bytes_total"))},
            "Bps",
        ).no_value(_NO_LINES),
        graph(
            "Policy failures",
            "Writes per minute that senders must retry, because policies could not be applied.",
            {"broker {{node_id}}": per_node(f"60 * {failures}")},
            "cpm",
        ),
    ]
