"""The names and the texts that Loki 3 gives to OpenTelemetry's attributes. This module does no I/O.

The rules are from "Format considerations" in https://grafana.com/docs/loki/latest/send-data/otel/.
"""

from collections.abc import Iterator, Mapping

import msgspec

from millstream_server.logs.fields.loki.streams import sanitized

#: The path on which OTLP logs are stored as Loki stores them.
LOKI_OTLP_PATH = "/otlp/v1/logs"
#: The resource attributes that become labels, under their normalized names.
RESOURCE_LABELS = frozenset(
    {
        "cloud_availability_zone",
        "cloud_region",
        "container_name",
        "deployment_environment",
        "deployment_environment_name",
        "k8s_cluster_name",
        "k8s_container_name",
        "k8s_cronjob_name",
        "k8s_daemonset_name",
        "k8s_deployment_name",
        "k8s_job_name",
        "k8s_namespace_name",
        "k8s_pod_name",
        "k8s_replicaset_name",
        "k8s_statefulset_name",
        "service_instance_id",
        "service_name",
        "service_namespace",
    }
)
# Each name repeats the keys around it. A map below a longer name stays whole, as JSON.
_PREFIX_LENGTH_MAX = 256
# Go writes a larger number with an exponent.
_WHOLE_NUMBER_MAX = 1e21


def attribute_pairs(
    attributes: Mapping[str, object], prefix: str = ""
) -> Iterator[tuple[str, str]]:
    """Yield the name and the text of each attribute that is not empty. ``{"a.b": {"c": 1}}``
    gives ``a_b_c`` the text ``1``."""
    for key, value in attributes.items():
        name = prefix + key
        if type(value) is dict and len(name) <= _PREFIX_LENGTH_MAX:
            yield from attribute_pairs(value, f"{name}_")
        elif text := value if type(value) is str else value_text(value):
            yield sanitized(name), text


def value_text(value: object) -> str:
    """Return a string unchanged, nothing for null, and any other value as compact JSON."""
    if isinstance(value, str):
        return value
    if value is None:
        return ""
    return msgspec.json.encode(_with_plain_numbers(value), order="sorted").decode()


def _with_plain_numbers(value: object) -> object:
    """Replace 15.0 with 15, which is how the OpenTelemetry Collector writes it."""
    if isinstance(value, float):
        return int(value) if value.is_integer() and abs(value) < _WHOLE_NUMBER_MAX else float(value)
    if isinstance(value, dict):
        return {key: _with_plain_numbers(inner) for key, inner in value.items()}
    if isinstance(value, list):
        return list(map(_with_plain_numbers, value))
    return value
