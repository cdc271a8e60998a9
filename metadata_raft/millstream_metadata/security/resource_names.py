"""The names that an ACL can give to topics. The ids of groups and transactions have no such rule,
because Kafka's clients may use any text."""

import re

# No topic has a slash, but the ACLs of a subject such as `shop/money.proto` need one.
_TOPIC_NAME = re.compile(r"[A-Za-z0-9._/-]+")


def can_name_topics(name: str) -> bool:
    """Return True if a topic or a schema's subject can have this name or prefix."""
    return _TOPIC_NAME.fullmatch(name) is not None
