"""Checks that the alert rules are valid, that each has a unit test, and that the Prometheus
Operator's version of them is up to date."""

import os
import re
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path

import yaml

ROOT = Path(__file__).resolve().parents[2]
PROMETHEUS = ROOT / "deploy" / "prometheus"
OPERATOR = ROOT / "deploy" / "kubernetes" / "components" / "prometheus-operator" / "alerts.yaml"


def problems() -> Iterator[str]:
    with tempfile.NamedTemporaryFile("r", encoding="utf-8") as fresh:
        subprocess.run([sys.executable, PROMETHEUS / "generate.py", fresh.name], check=True)
        if fresh.read() != OPERATOR.read_text(encoding="utf-8"):
            yield f"{OPERATOR.name} is stale: run 'make generate NAME=alerts'"
    tests = (PROMETHEUS / "alerts_test.yml").read_text(encoding="utf-8")
    for group in yaml.safe_load((PROMETHEUS / "alerts.yml").read_text())["groups"]:
        for rule in group["rules"]:
            if f'alertname="{rule["alert"]}"' not in tests:
                yield f"{rule['alert']} has no unit test in alerts_test.yml"
            if re.search(r"\(cluster\b(?!, millstream_cluster)", rule["expr"]):
                yield f"{rule['alert']} must group by (cluster, millstream_cluster)"
    yield from promtool("check", "rules", "alerts.yml")
    yield from promtool("test", "rules", "alerts_test.yml")


def promtool(*arguments: str) -> Iterator[str]:
    program = shutil.which("promtool")
    if program is None:
        missing = "promtool is not installed (Debian: apt-get install prometheus)"
        if os.environ.get("CI"):
            yield missing
        else:
            print(f"alerts: skipping promtool {' '.join(arguments)}: {missing}", file=sys.stderr)
        return
    done = subprocess.run(
        [program, *arguments], cwd=PROMETHEUS, capture_output=True, text=True, check=False
    )
    if done.returncode:
        yield done.stdout + done.stderr


def main() -> int:
    found = list(problems())
    for problem in found:
        print(f"alerts: {problem}", file=sys.stderr)
    return 1 if found else 0


if __name__ == "__main__":
    sys.exit(main())
