"""Reads the panels of the shipped Grafana dashboards, and fills in their variables."""

import json
import re
from collections.abc import Iterator
from typing import Any

from tests.cluster.prometheus import DEPLOY, Prometheus

Panel = dict[str, Any]
# The cluster is the one in deploy/prometheus/prometheus.yml.
_VARIABLES = {
    "__rate_interval": "10s",
    "__range": "1m",
    "cluster": "compose",
    "millstream_cluster": "",
    "topic": ".+",
    "group": ".+",
}
_LABEL = re.compile(r"\{\{(\w+)\}\}")


def all_panels(source: str = "prometheus") -> Iterator[tuple[str, Panel]]:
    """Yield each panel of a type of data source, with a name such as "overview/Health"."""
    for path in sorted((DEPLOY / "grafana").glob("*.json")):
        for one in json.loads(path.read_text())["panels"]:
            if one["type"] != "row" and one["datasource"]["type"] == source:
                yield f"{path.stem.removeprefix('millstream-')}/{one['title']}", one


def expressions(panel: Panel, **variables: str) -> list[str]:
    """The queries of a panel, by default for all topics and groups."""
    values = _VARIABLES | variables
    return [
        re.sub(r"\$([a-z_]+)", lambda name: values[name[1]], t["expr"]) for t in panel["targets"]
    ]


def labels_shown(panel: Panel, target: dict[str, Any]) -> set[str]:
    """The labels that a query must return for its legend or its table's rows."""
    if panel["type"] != "table":
        return set(_LABEL.findall(target["legendFormat"]))
    titles = panel["transformations"][-1]["options"]["renameByName"]
    return titles.keys() & {"topic", "partition", "group"}


class Viewer:
    """Shows what panels display, given the data of a Prometheus."""

    def __init__(self, prometheus: Prometheus) -> None:
        self._prometheus = prometheus
        self._panels = dict(all_panels())

    def legends(self, name: str) -> dict[str, float]:
        """The current value of each series of a tile or a graph, by its legend."""
        panel = self._panels[name]
        return {
            _LABEL.sub(r"{\1}", target["legendFormat"]).format_map(labels): value
            for target, expression in zip(panel["targets"], expressions(panel), strict=True)
            for labels, value in self._prometheus.series(expression)
        }

    def states(self, name: str) -> dict[str, str]:
        """The text to which a panel maps the value of each series, by its legend."""
        texts = self._panels[name]["fieldConfig"]["defaults"]["mappings"][0]["options"]
        return {legend: texts[f"{value:g}"]["text"] for legend, value in self.legends(name).items()}
