"""The dashboards' queries give the right result in situations that would take a large cluster or a
long time to produce. promtool evaluates them on series with one sample per minute."""

import subprocess
from collections.abc import Mapping
from pathlib import Path

import pytest
import yaml

from tests.cluster.dashboards import all_panels, expressions
from tests.cluster.prometheus import program

PANELS = dict(all_panels())
NODES = {1: "metadata", 2: "metadata", 3: "metadata", 4: "broker", 5: "coordinator"}
# Values during two hours. Series change after ten minutes. If a target leaves service discovery,
# Prometheus marks its series as stale.
ALWAYS, NEVER = "1x120", "0x120"
UNTIL_CHANGE, AFTER_CHANGE = "1x9 stale", "_x10 1x110"


def check(folder: Path, series: Mapping[str, str], expected: Mapping[str, dict[str, int]]) -> None:
    """Check the value of each label set that each expression returns after two hours."""
    tests = [
        {
            "expr": expression,
            "eval_time": "2h",
            "exp_samples": [{"labels": labels, "value": value} for labels, value in found.items()],
        }
        for expression, found in expected.items()
    ]
    inputs = [{"series": f"millstream_{name}", "values": one} for name, one in series.items()]
    path = folder / "test.yml"
    case = {"interval": "1m", "input_series": inputs, "promql_expr_test": tests}
    path.write_text(yaml.safe_dump({"tests": [case]}))
    command = [program("promtool"), "test", "rules", str(path)]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr


def query(name: str) -> str:
    """The first query of a panel, for targets without the label ``cluster``."""
    return expressions(PANELS[name], cluster="", __range="1h", __rate_interval="4m")[0]


def scraped(*vanished: int) -> dict[str, str]:
    return {
        f'node_info{{instance="{node}",node_id="{node}"}}': (
            UNTIL_CHANGE if node in vanished else ALWAYS
        )
        for node in NODES
    }


def reports(controller: int, values: str, down: Mapping[int, str] = {}) -> dict[str, str]:
    return {
        f'node_up{{instance="{controller}",node_id="{node}",node_role="{role}"}}': down.get(
            node, values
        )
        for node, role in NODES.items()
    }


@pytest.mark.parametrize(
    ("series", "shown"),
    [
        pytest.param(scraped() | reports(1, ALWAYS), {"None": 1}, id="all nodes are up"),
        pytest.param(
            scraped(4, 5) | reports(1, ALWAYS, {4: NEVER, 5: NEVER}),
            {"broker 4": 0, "coordinator 5": 0},
            id="pods are deleted",
        ),
        pytest.param(
            scraped() | reports(1, ALWAYS, {4: NEVER}),
            {"broker 4": 0},
            id="a fenced broker still responds to scrapes",
        ),
        pytest.param(scraped(4) | reports(1, ALWAYS), {"None": 1}, id="only the scrape fails"),
        pytest.param(
            scraped(1) | reports(1, UNTIL_CHANGE) | reports(2, AFTER_CHANGE, {1: "_x10 0x110"}),
            {"metadata 1": 0},
            id="the controller fails over",
        ),
        pytest.param(
            scraped(1, 2, 4) | reports(1, UNTIL_CHANGE),
            {"metadata 1": 0, "metadata 2": 0, "broker 4": 0},
            id="the quorum was lost before the time range",
        ),
        pytest.param(
            scraped(4) | reports(1, ALWAYS, {4: "0x9 stale"}),
            {"None": 1},
            id="a broker is unregistered",
        ),
        pytest.param({}, {"Unknown": -1}, id="there are no metrics"),
    ],
)
def test_the_overview_names_the_nodes_that_are_down(
    tmp_path: Path, series: dict[str, str], shown: dict[str, int]
) -> None:
    names = f"sum by (name) ({query('overview/Nodes down')})"
    check(tmp_path, series, {names: {f'{{name="{name}"}}': one for name, one in shown.items()}})


def test_a_graph_shows_the_same_ten_groups_throughout_its_time_range(tmp_path: Path) -> None:
    # Each group has the most lag in a different minute.
    series = {
        f'consumer_group_lag_records{{group="g{number}"}}': f"0x{70 + number} {number + 1} 0x60"
        for number in range(40)
    }
    graph = query("groups/Consumer lag in records")
    check(tmp_path, series, {f"count(count_over_time(({graph})[1h:1m]))": {"{}": 10}})


def test_resetting_offsets_is_not_shown_as_consumption(tmp_path: Path) -> None:
    offset = 'consumer_group_committed_offset{group="g",topic="t",partition="0"}'
    check(tmp_path, {offset: "9000x118 5000 5000"}, {query("groups/Records/s"): {"{}": 0}})
