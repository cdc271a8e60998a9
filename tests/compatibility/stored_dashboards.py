"""Stores a dashboard with every kind of panel, and reads it back."""

from dataclasses import replace

from millstream import Admin, Dashboard, DashboardPanel

_DASHBOARD = Dashboard(
    "Kept ü",
    [
        DashboardPanel("Lines", "lines", "@logs", "a OR b", columns=["level", "path"]),
        DashboardPanel("Graph", "graph", "logs.*", statistic="p95(ms)", group_by="path", top=3),
        DashboardPanel("Table", "table", ["a", "b"], group_by=["host", "service"]),
        DashboardPanel("Number", "number", "*", "level>=error"),
        DashboardPanel("Patterns", "patterns", "@logs", only_new=True, new_since="15m"),
        DashboardPanel("Routes", "routes", "@logs"),
        DashboardPanel("Alerts", "alerts"),
    ],
    since="6h",
    filter="service=shop",
)


def store_dashboards(address, stored):
    with Admin(bootstrap_servers=address) as admin:
        admin.apply_dashboards([_DASHBOARD])
        stored["dashboards"] = {"updated_ms": admin.describe_dashboard(_DASHBOARD.name).updated_ms}


def check_dashboards(address, stored, *, has_exact_case):
    with Admin(bootstrap_servers=address) as admin:
        dashboard = admin.describe_dashboard(_DASHBOARD.name)
    prefix = "" if has_exact_case else "case=<any> "
    assert dashboard == replace(_DASHBOARD, filter=prefix + _DASHBOARD.filter)
    assert dashboard.updated_ms == stored["updated_ms"]
