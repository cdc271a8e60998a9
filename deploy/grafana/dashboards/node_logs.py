"""The nodes' own log lines, from a Loki data source."""

from grafana_foundation_sdk.builders import dashboard, logs, loki
from grafana_foundation_sdk.models import common as options
from grafana_foundation_sdk.models import dashboard as model

_DATASOURCE = model.DataSourceRef(type_val="loki", uid="$logs")
# The service is the container's name in Kubernetes, and the log driver's tag in Compose. Nodes log
# most failures as warnings.
_ERRORS = '{service_name="millstream"} | detected_level=~"warn|error|critical|fatal"'


def source() -> dashboard.DatasourceVariable:
    return dashboard.DatasourceVariable("logs").label("Logs").type("loki")


def recent_errors() -> logs.Panel:
    return (
        logs.Panel()
        .title("Recent errors and warnings")
        .description(
            "Lines of the service millstream in the data source that is selected under Logs. "
            "The panel stays empty unless the nodes' output is shipped there."
        )
        .datasource(_DATASOURCE)
        .with_target(loki.Dataquery().ref_id("A").expr(_ERRORS).max_lines(200))
        .show_time(True)
        .wrap_log_message(True)
        .enable_log_details(True)
        .sort_order(options.LogsSortOrder.DESCENDING)
        .dedup_strategy(options.LogsDedupStrategy.NONE)
    )
