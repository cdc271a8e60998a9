"""A Prometheus on loopback that scrapes a local cluster with the configuration that we ship."""

import json
import time
import urllib.parse
import urllib.request
from collections.abc import Mapping
from pathlib import Path
from typing import Any, Self

import pytest
import yaml

from millstream_server.local_cluster.plan import ClusterPlan
from millstream_server.local_cluster.process import NodeProcess
from millstream_server.runtime.network.ports import ReservedPorts
from tests.programs import installed

DEPLOY = Path(__file__).resolve().parents[2] / "deploy"
INTERVAL_S = 0.5
_PATIENCE_S = 90.0


def program(name: str) -> str:
    """The path of a program of Debian's package ``prometheus``."""
    return installed(name, "prometheus")


class Prometheus:
    """A Prometheus server that runs for the duration of a ``with`` block."""

    def __init__(self, folder: Path, plan: ClusterPlan, rules: Mapping[str, Any]) -> None:
        """``rules`` is the content of the rules file."""
        command = program("prometheus")
        folder.mkdir()
        config = yaml.safe_load((DEPLOY / "prometheus" / "prometheus.yml").read_text())
        interval = f"{int(INTERVAL_S * 1000)}ms"
        config["global"] = {"scrape_interval": interval, "evaluation_interval": interval}
        for group in config["scrape_configs"][0]["static_configs"]:
            nodes = plan.with_role(group["labels"]["role"])
            group["targets"] = [f"127.0.0.1:{node.admin_port}" for node in nodes]
        for name in config["rule_files"]:
            (folder / name).write_text(yaml.safe_dump(rules))
        (folder / "prometheus.yml").write_text(yaml.safe_dump(config))
        self._ports = ReservedPorts()
        self._address = f"127.0.0.1:{self._ports.take()}"
        self._process = NodeProcess(
            [
                command,
                f"--config.file={folder / 'prometheus.yml'}",
                f"--storage.tsdb.path={folder / 'data'}",
                f"--web.listen-address={self._address}",
            ],
            folder / "prometheus.log",
            outlive_parent=False,
        )

    def __enter__(self) -> Self:
        self._process.start()
        deadline_s = time.monotonic() + _PATIENCE_S
        while True:
            try:
                self._get("/-/ready")
            except OSError:
                is_late = time.monotonic() >= deadline_s
                if is_late or not self._process.is_running:
                    pytest.fail("\n".join(self._process.log_tail(20)))
                time.sleep(0.05)
            else:
                return self

    def __exit__(self, *_: object) -> None:
        self._process.kill()
        self._ports.close()

    def series(self, expression: str) -> list[tuple[dict[str, str], float]]:
        """The labels and the current value of each series of an expression."""
        path = "/api/v1/query?" + urllib.parse.urlencode({"query": expression})
        found = json.loads(self._get(path))["data"]["result"]
        return [(one["metric"], float(one["value"][1])) for one in found]

    def query(self, expression: str) -> list[float]:
        """The current values of an expression."""
        return [value for _, value in self.series(expression)]

    def firing(self) -> set[str]:
        """The names of the firing alerts, without their first word."""
        alerts = json.loads(self._get("/api/v1/alerts"))["data"]["alerts"]
        texts = " ".join(text for one in alerts for text in one["annotations"].values())
        assert "error expanding" not in texts
        return {
            one["labels"]["alertname"].removeprefix("Millstream")
            for one in alerts
            if one["state"] == "firing"
        }

    def wait_firing(self, *names: str) -> set[str]:
        """Wait until all of these alerts fire; return them."""
        missing = set(names)
        deadline_s = time.monotonic() + _PATIENCE_S
        while missing := set(names) - self.firing():
            assert time.monotonic() < deadline_s, f"never fired: {missing}"
            time.sleep(INTERVAL_S / 2)
        return set(names)

    def wait_quiet(self, *names: str) -> None:
        """Wait until no alerts other than these are firing."""
        deadline_s = time.monotonic() + _PATIENCE_S
        while others := self.firing() - set(names):
            assert time.monotonic() < deadline_s, f"never cleared: {others}"
            time.sleep(INTERVAL_S / 2)

    def _get(self, path: str) -> bytes:
        with urllib.request.urlopen(f"http://{self._address}{path}", timeout=30) as answer:
            text: bytes = answer.read()
            return text
