"""Topics and keys that depend on who logs, such as ``logs.{service.name}``. Pure."""

import re
from collections.abc import Mapping

from millstream_metadata.topic_name import check_topic_name
from millstream_protocol.errors import ServiceError

_ATTRIBUTE = re.compile(rb"\{([^{}]+)\}")
_NOT_IN_TOPICS = re.compile(rb"[^a-zA-Z0-9._-]")


def topic_of(template: str, attributes: Mapping[str, bytes | None]) -> str:
    """The topic of a resource. An attribute that it lacks is ``unknown``."""

    def part(found: re.Match[bytes]) -> bytes:
        return _NOT_IN_TOPICS.sub(b"_", attributes.get(found[1].decode()) or b"unknown")

    return _ATTRIBUTE.sub(part, template.encode()).decode()


def key_of(template: str, attributes: Mapping[str, bytes | None]) -> bytes | None:
    """The key of a resource's records. An attribute that it lacks is left out."""
    key = _ATTRIBUTE.sub(lambda found: attributes.get(found[1].decode()) or b"", template.encode())
    return key or None


def check_key_template(template: str) -> str:
    """Returns the template. Raises ValueError."""
    if re.search(rb"[{}]", key_of(template, {}) or b""):
        raise ValueError("braces must enclose the name of an attribute, as in {service.name}")
    return template


def check_topic_template(template: str) -> str:
    """Returns the template, which may be empty. Raises ValueError."""
    if check_key_template(template):
        try:
            check_topic_name(topic_of(template, {}))
        except ServiceError as refused:
            raise ValueError(refused.message) from None
    return template
