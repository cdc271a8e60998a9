"""The dashboard that every cluster has. It names only fields that all formats of lines share."""

from millstream.v1 import dashboard_service_pb2 as pb
from millstream_server.logs.patterns.problems import MAY_BE_ERROR
from millstream_server.runtime.text.topic_patterns import LOG_TOPICS

OVERVIEW_NAME = "Overview"


def overview() -> pb.Dashboard:
    """Return the built-in dashboard."""
    searches = [
        pb.DashboardPanel(
            title="Lines by service", kind=pb.DASHBOARD_PANEL_KIND_GRAPH, group_by=["service"]
        ),
        pb.DashboardPanel(
            title="Failed requests and other errors by service",
            kind=pb.DASHBOARD_PANEL_KIND_GRAPH,
            query="level>=error",
            statistic="occurrences(trace_id)",
            group_by=["service"],
        ),
        pb.DashboardPanel(
            title="New problems",
            kind=pb.DASHBOARD_PANEL_KIND_PATTERNS,
            query=MAY_BE_ERROR,
            only_new=True,
            problems=True,
        ),
        pb.DashboardPanel(title="Slowest routes", kind=pb.DASHBOARD_PANEL_KIND_ROUTES, top=5),
    ]
    for panel in searches:
        panel.topics.append(LOG_TOPICS)
    alerts = pb.DashboardPanel(title="Firing alerts", kind=pb.DASHBOARD_PANEL_KIND_ALERTS)
    return pb.Dashboard(name=OVERVIEW_NAME, panels=[*searches, alerts], built_in=True)
