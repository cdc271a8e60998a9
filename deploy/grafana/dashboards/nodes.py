"""Queries and panels that show which nodes are up."""

from grafana_foundation_sdk.builders import stat, statetimeline
from grafana_foundation_sdk.models import dashboard as model

from dashboards import panels, style
from dashboards.promql import by, first_of, metric, named, per_node

DOWN, NOT_SCRAPED, UP = 0, 1, 2
STATES = {
    DOWN: ("Down", style.BAD),
    NOT_SCRAPED: ("Not scraped", style.WARNING),
    UP: ("Up", style.GOOD),
}
_RULE = (
    "The controller reports which nodes are down. While there is no controller, a node counts as "
    "down if a controller listed it in the last 24 hours and Prometheus cannot scrape it."
)


def state(role: str = "") -> str:
    """One of ``STATES`` for each ``node_id`` and ``node_role``.

    Prometheus's own ``up`` is not enough: it has no node id, and it disappears together with a
    target that leaves service discovery.
    """
    labels = "node_id, node_role"
    series = metric("node_up", *([f'node_role="{role}"'] if role else []))
    reported = by("min", labels, series)
    remembered = by("group", labels, f"last_over_time({series}[1d])")
    known = first_of(by("group", labels, series), remembered)
    # For each node, the first alternative that has a series applies.
    return (
        f"({reported} == {DOWN}"
        f" or {UP} * ({known}) and on (node_id) {metric('node_info')}"
        f" or {NOT_SCRAPED} * {reported}"
        f" or {DOWN} * ({known}))"
    )


def down_tile() -> stat.Panel:
    down = f'label_join({state()} == {DOWN}, "name", " ", "node_role", "node_id")'
    return panels.name_tile(
        "Nodes down",
        f"The role and id of each node that is down. {_RULE}",
        first_of(
            down, named(f"group({metric('node_up')})", "None"), named("vector(-1)", "Unknown")
        ),
        (style.UNKNOWN, {0: style.BAD, 1: style.GOOD}),
    )


def count_tile(title: str, role: str) -> stat.Panel:
    counts = {
        "up": f"sum({state(role)} != bool {DOWN})",
        "down": f"sum({state(role)} == bool {DOWN})",
    }
    red = model.DynamicConfigValue("thresholds", style.thresholds(style.BAD_IF_ANY).build())
    return panels.tile(
        title, f"{title} that are up and down. {_RULE}", counts, (style.BAD, {1: style.GOOD})
    ).override_by_name("down", [red])


def holder_tile(title: str, description: str, flag: str) -> stat.Panel:
    """The node on which the series ``flag`` is 1."""
    holder = f'label_replace({per_node(flag)} == 1, "name", "node $1", "node_id", "(.+)")'
    return panels.name_tile(
        title,
        description,
        first_of(holder, named("vector(0)", "None")),
        (style.BAD, {1: style.GOOD}),
    )


def controller_tile() -> stat.Panel:
    return holder_tile(
        "Controller",
        "The metadata node that is the active controller. Without one, topics and partition "
        "leaders cannot change, and the counts of partitions are unknown.",
        metric("active_controller"),
    )


def history() -> statetimeline.Panel:
    return panels.timeline(
        "Node state",
        f"{_RULE} A node that is not scraped is up, but the other panels lack its metrics.",
        "{{node_role}} {{node_id}}",
        state(),
        STATES,
    ).per_page(12)
