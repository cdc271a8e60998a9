"""Writes the alert rules as an object of the Prometheus operator. Usage: python generate.py FILE"""

import sys
from pathlib import Path

RULES = Path(__file__).with_name("alerts.yml")
HEAD = """\
# Generated from deploy/prometheus/alerts.yml by `make generate NAME=alerts`.
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: millstream
spec:
"""


def main() -> None:
    lines = RULES.read_text(encoding="utf-8").splitlines()
    rules = lines[lines.index("groups:") :]
    text = HEAD + "".join(f"  {line}\n" if line else "\n" for line in rules)
    Path(sys.argv[1]).write_text(text, encoding="utf-8")


if __name__ == "__main__":
    main()
