"""The uids of the dashboards, and the links between them."""

from grafana_foundation_sdk.builders import dashboard
from grafana_foundation_sdk.models import dashboard as model

OVERVIEW = "millstream-overview"
TOPICS = "millstream-topics"
GROUPS = "millstream-groups"
QUORUM = "millstream-quorum"
TAG = "millstream"
# The labels that have a dashboard, which has a variable of the same name.
DETAILS = {"topic": TOPICS, "group": GROUPS}

_CONTEXT = (
    "${__url_time_range}&${datasource:queryparam}"
    "&${cluster:queryparam}&${millstream_cluster:queryparam}"
)


def menu() -> dashboard.DashboardLink:
    """Buttons that lead to the other dashboards."""
    return (
        dashboard.DashboardLink("Millstream")
        .type(model.DashboardLinkType.DASHBOARDS)
        .tags([TAG])
        .keep_time(True)
        .include_vars(True)
    )


def to_details(label: str, source: str) -> dashboard.DashboardLink:
    """A link to the topic or group whose name is in the Grafana variable ``source``."""
    url = f"/d/{DETAILS[label]}?{_CONTEXT}&var-{label}=${{{source}:percentencode}}"
    return dashboard.DashboardLink(f"Open this {label}").url(url)
