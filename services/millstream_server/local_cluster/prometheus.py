"""Writes a Prometheus configuration that scrapes the nodes on this machine."""

import json
import os
import shlex
from collections.abc import Iterable
from dataclasses import dataclass
from pathlib import Path

CONFIG_FILE = "prometheus.yml"
_HEAD = """\
# Written by `millstream up` at every start. To load the alert rules, copy
# deploy/prometheus/alerts.yml into this folder.
global:
  scrape_interval: 5s
  evaluation_interval: 5s
rule_files: ["alerts*.yml"]
scrape_configs:
  - job_name: millstream
    static_configs:
"""


@dataclass(frozen=True)
class ScrapeTarget:
    """The admin port of one node."""

    address: str
    # Such as "broker 6". A label ``node_id`` would clash with that of the nodes' own series.
    node: str
    role: str


def write_prometheus_config(folder: Path, targets: Iterable[ScrapeTarget]) -> Path:
    """Replace the configuration in a data folder atomically, and return its path. Raises
    OSError."""
    text = _HEAD
    for target in targets:
        labels = {"cluster": "local", "node": target.node, "role": target.role}
        text += f"      - targets: {json.dumps([target.address])}\n"
        text += f"        labels: {json.dumps(labels)}\n"
    path = folder / CONFIG_FILE
    partial = path.with_suffix(".yml.new")
    partial.write_text(text)
    os.replace(partial, path)
    return path


def prometheus_command(config_path: Path) -> str:
    """Return the shell command that runs Prometheus on loopback, with its data next to its
    configuration."""
    return shlex.join(
        [
            "prometheus",
            f"--config.file={config_path}",
            f"--storage.tsdb.path={config_path.with_name('prometheus')}",
            "--web.listen-address=127.0.0.1:9090",
        ]
    )
