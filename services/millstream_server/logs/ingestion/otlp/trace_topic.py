"""Decides whether a broker accepts spans, and in which topic. This module does no I/O.

Spans are accepted without a setting only where they cannot do harm. In an upgraded cluster they
would change existing counts and alerts. Where logs are routed by service or tenant, one shared
topic of spans would escape the masks and ACLs of those topics.
"""

from msgspec import Struct

from millstream_metadata.image import Image
from millstream_metadata.security.log_topics import DEFAULT_TRACE_TOPIC
from millstream_protocol.errors import Reason, ServiceError
from millstream_server.runtime.text.tenants import names_tenant


class TraceTopic(Struct, frozen=True):
    """The settings of a broker that decide the topic of spans."""

    #: The value of ``otlp.traces.topic``, or None if the operator has not set it.
    configured: str | None = None
    #: The value of ``otlp.logs.topic``.
    logs_topic: str = "otlp-logs"

    def template(self, image: Image, tenant: str) -> str:
        """Return the template of the topic for an export whose ``X-Scope-OrgID`` is ``tenant``.

        Raises ServiceError UNSUPPORTED if spans are rejected.
        """
        if self.configured:
            return self.configured
        if self.configured is not None:
            raise _rejection("otlp.traces.topic is empty")
        if not self.logs_topic:
            raise _rejection("otlp.logs.topic is empty, which also disables spans by default")
        if "{" in self.logs_topic:
            raise _rejection(
                f"logs are routed to {self.logs_topic}, and spans in one shared topic would escape "
                "the masks and ACLs of those topics",
                self.logs_topic,
            )
        if names_tenant(tenant):
            raise _rejection(
                "the header X-Scope-OrgID names a tenant, but selects no topic for spans, and "
                "spans in one shared topic would escape the masks and ACLs of the tenant's logs",
                "traces.{service.name}",
            )
        if image.stores_spans_by_default:
            return DEFAULT_TRACE_TOPIC
        raise _rejection(
            "the cluster was upgraded from an earlier release or metadata version, and spans would "
            "change its counts and alerts"
        )


def _rejection(cause: str, suggested_topic: str = DEFAULT_TRACE_TOPIC) -> ServiceError:
    return ServiceError(
        Reason.UNSUPPORTED,
        f"this broker does not accept OTLP traces: {cause}. To store spans, set "
        f"otlp.traces.topic={suggested_topic} on every node. To stop sending them, set "
        "OTEL_TRACES_EXPORTER=none",
    )
