"""Maps the tenants of Loki's header ``X-Scope-OrgID`` to their topics."""

from millstream.record.queue_headers import DEAD_LETTER_SUFFIX
from millstream_protocol.errors import Reason, ServiceError

#: Loki's name for the tenant of the lines that were pushed without one.
DEFAULT_TENANT = "fake"
DEFAULT_TENANT_TOPIC = "logs"
#: The topic of every other tenant is its name with this prefix.
TENANT_PREFIX = "logs."


def names_tenant(header: str) -> bool:
    """True unless the header is empty, or names the default tenant."""
    return header not in ("", DEFAULT_TENANT)


def topic_of_tenant(tenant: str) -> str:
    """Return the only topic that a tenant writes and reads. Raises ServiceError."""
    topic = TENANT_PREFIX + tenant if names_tenant(tenant) else DEFAULT_TENANT_TOPIC
    if topic.endswith(DEAD_LETTER_SUFFIX):
        raise ServiceError(
            Reason.INVALID_REQUEST,
            f"X-Scope-OrgID: rename this tenant, because a topic that ends in {DEAD_LETTER_SUFFIX} "
            "holds the dead letters of another tenant",
        )
    return topic


def tenant_of_topic(topic: str) -> str:
    """Return the tenant that has this topic."""
    return DEFAULT_TENANT if topic == DEFAULT_TENANT_TOPIC else topic.removeprefix(TENANT_PREFIX)
