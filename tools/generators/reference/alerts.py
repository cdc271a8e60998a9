"""The page of alerts, from Prometheus's rules."""

import re

import yaml

from tests.repository import ROOT
from tools.generators.reference.markdown import NOTE, table

_RULES = "deploy/prometheus/alerts.yml"
_TEMPLATE = re.compile(r"\{\{ \$(?:labels\.)?(\w+).*?\}\}")


def page() -> str:
    rows = (
        (
            f"`{rule['alert']}`",
            rule["labels"]["severity"],
            rule.get("for", ""),
            *(
                _TEMPLATE.sub(lambda match: match[1].upper(), rule["annotations"][name])
                for name in ("summary", "action")
            ),
        )
        for group in yaml.safe_load((ROOT / _RULES).read_text(encoding="utf-8"))["groups"]
        for rule in group["rules"]
    )
    return f"""\
# Prometheus alerting rules

{NOTE}

These are the rules of [`alerts.yml`](../../{_RULES}). See [Monitoring](../operating/monitoring.md) to load them, and
[Troubleshooting](../operating/troubleshooting.md) for the longer procedures. For rules on log lines, see [Alerts](../logs/alerts.md).

{table(("alert", "severity", "after", "summary", "first action"), rows)}"""
