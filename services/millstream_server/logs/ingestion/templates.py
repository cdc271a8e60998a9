"""Expands topic and key templates such as ``logs.{service.name}`` with resource attributes."""

import re
from collections.abc import Mapping

from millstream_metadata.topics.topic_name import check_topic_name
from millstream_protocol.errors import ServiceError

_ATTRIBUTE = re.compile(rb"\{([^{}]+)\}")
_NOT_IN_TOPICS = re.compile(rb"[^a-zA-Z0-9._-]")


def topic_of(template: str, attributes: Mapping[str, bytes | None]) -> str:
    """Return the topic for a resource. A missing attribute expands to ``unknown``."""

    def part(found: re.Match[bytes]) -> bytes:
        return _NOT_IN_TOPICS.sub(b"_", attributes.get(found[1].decode()) or b"unknown")

    return _ATTRIBUTE.sub(part, template.encode()).decode()


def patterns_of(*templates: str) -> list[str]:
    """Return glob patterns for the topics that templates expand to. A template without a fixed word
    gets none, because its pattern would also match unrelated topics."""
    return [pattern for pattern in all_patterns_of(*templates) if pattern.strip("*._-")]


def all_patterns_of(*templates: str) -> list[str]:
    """Return a glob pattern for each template that is not empty, however much it matches."""
    return [_ATTRIBUTE.sub(b"*", template.encode()).decode() for template in templates if template]


def key_of(template: str, attributes: Mapping[str, bytes | None]) -> bytes | None:
    """Return the key for a resource's records. A missing attribute expands to nothing."""
    key = _ATTRIBUTE.sub(lambda found: attributes.get(found[1].decode()) or b"", template.encode())
    return key or None


def check_key_template(template: str) -> str:
    """Validate a key template and return it. Raises ValueError."""
    if re.search(rb"[{}]", key_of(template, {}) or b""):
        raise ValueError("braces must enclose the name of an attribute, as in {service.name}")
    return template


def check_topic_template(template: str) -> str:
    """Validate a topic template, which may be empty, and return it. Raises ValueError."""
    if check_key_template(template):
        try:
            check_topic_name(topic_of(template, {}))
        except ServiceError as error:
            raise ValueError(error.message) from None
    return template
