"""The dashboard of the metadata quorum."""

from grafana_foundation_sdk.models import dashboard as model

from dashboards import layout, links, nodes, style
from dashboards.layout import Line
from dashboards.panels import Panel, graph, tile, timeline
from dashboards.promql import by, metric, per_node, quantile, rate
from dashboards.tables import Column, table

_NODE = "node {{node_id}}"
_RAFT_STATES = {
    "leaderless": (nodes.UP, "No leader", style.WARNING),
    "follower": (nodes.UP + 1, "Follower", style.NEUTRAL),
    "leader": (nodes.UP + 2, "Leader", style.GOOD),
}
_STATES = nodes.STATES | {number: (text, color) for number, text, color in _RAFT_STATES.values()}
_LAG: style.Limits = (style.GOOD, {100: style.WARNING, 1000: style.BAD})
_LAG_MEANING = (
    "The lag is the number of committed entries that a voter has not applied. Prometheus scrapes "
    "the voters at different times, so a small lag is normal while the metadata changes."
)


def _in_state(state: str) -> str:
    return metric("raft_state", f'state="{state}"')


def _voter_state() -> str:
    """One of ``_STATES`` for each voter, including those that are down."""
    running = " or ".join(
        f"{number} * ({_in_state(state)} == 1)" for state, (number, _, _) in _RAFT_STATES.items()
    )
    return f"{per_node(running)} or {by('min', 'node_id', nodes.state('metadata'))}"


def _lag() -> str:
    committed = f"scalar(max({metric('raft_commit_index')}))"
    return f"clamp_min({committed} - {per_node(metric('raft_applied_index'))}, 0)"


def _tiles() -> list[Panel]:
    term = metric("raft_term")
    return [
        nodes.holder_tile(
            "Leader",
            "The Raft leader. An election needs a majority of the voters.",
            _in_state("leader"),
        ),
        nodes.controller_tile(),
        nodes.count_tile("Voters", "metadata"),
        tile("Term", "The Raft term, which each election increases.", f"max({term})", unit="none"),
        tile(
            "Elections",
            "Terms that began in the time range. One election is normal when the leader restarts.",
            f"max(max_over_time({term}[$__range]) - min_over_time({term}[$__range]))",
            (style.GOOD, {3: style.WARNING}),
        ),
        tile(
            "Metadata version",
            "The cluster's metadata version, which rises after all nodes have been upgraded.",
            f"max({metric('metadata_version')})",
            unit="none",
        ),
    ]


def _voters() -> list[Panel]:
    def raft(name: str) -> str:
        return per_node(metric(f"raft_{name}"))

    return [
        table(
            "Voter details",
            f"The state and the Raft log of each metadata node. {_LAG_MEANING}",
            {"node_id": "Node"},
            [
                Column("State", _voter_state(), "none", states=_STATES),
                Column("Term", raft("term"), "none"),
                Column("Last index", raft("last_log_index"), "none"),
                Column("Committed", raft("commit_index"), "none"),
                Column("Applied", raft("applied_index"), "none"),
                Column("Lag", _lag(), limits=_LAG),
            ],
            sort_by="State",
        ),
        timeline("Voter state", "The state of each metadata node.", _NODE, _voter_state(), _STATES),
    ]


def _replication() -> list[Panel]:
    commits = "raft_commit_duration_seconds"
    return [
        graph(
            "Commit latency",
            "Time from proposing an entry to applying it. It includes a disk sync on a majority of "
            "the voters. The graph has gaps while the metadata does not change.",
            {"p50": quantile(0.5, commits), "p99": quantile(0.99, commits)},
            "s",
        ),
        graph(
            "Commits",
            "Entries that the controller commits per minute.",
            {"entries": f"60 * sum({rate(metric(f'{commits}_count'))})"},
            "cpm",
        ),
        graph("Voter lag", _LAG_MEANING, {_NODE: _lag()}, limits=_LAG),
    ]


def _elections() -> list[Panel]:
    return [
        graph(
            "Term by voter",
            "Each step is an election. All voters of a healthy quorum have the same term.",
            {_NODE: per_node(metric("raft_term"))},
            "none",
        ).decimals(0),
        graph(
            "Leadership changes",
            "How often per minute a voter gained or lost the leadership of the quorum.",
            {_NODE: per_node(f"60 * {rate(metric('raft_leader_changes_total'))}")},
            "cpm",
        ),
        graph(
            "Event loop lag",
            "Delay of each voter's event loop. A long delay on the leader causes an election.",
            {
                _NODE: per_node(
                    f"{metric('event_loop_lag_seconds')} and on (job, instance) "
                    + metric("raft_term")
                )
            },
            "s",
        ),
    ]


def _controller() -> list[Panel]:
    return [
        graph(
            "Fenced nodes",
            "Brokers and coordinators that the controller fenced per minute, including those that "
            "stopped cleanly.",
            {"nodes": f"60 * sum({rate(metric('nodes_fenced_total'))})"},
            "cpm",
        ),
        graph(
            "Metadata watchers",
            "Nodes that receive metadata updates from each voter.",
            {_NODE: per_node(metric("metadata_watchers"))},
        ).decimals(0),
        graph(
            "Snapshot size",
            "Size of each voter's last snapshot of the metadata.",
            {_NODE: per_node(metric("raft_snapshot_size_bytes"))},
            "bytes",
        ),
    ]


def build() -> model.Dashboard:
    return layout.board(
        links.QUORUM,
        "Millstream metadata quorum",
        "The Raft leader, the voters and the controller.",
        [
            Line(_tiles(), height=4),
            Line(_voters(), height=7, widths=(14, 10)),
            "Raft log",
            Line(_replication()),
            "Elections",
            Line(_elections()),
            "Controller",
            Line(_controller()),
        ],
    )
