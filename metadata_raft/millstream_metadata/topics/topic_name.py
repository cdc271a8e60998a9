"""Checks topic names. The rules are Kafka's."""

import re

from millstream_protocol.errors import Reason, ServiceError

NAME_CHARACTERS_MAX = 249
_NAME = re.compile(r"[a-zA-Z0-9._-]+")


def check_topic_name(name: str) -> None:
    """Raises ServiceError INVALID_TOPIC_NAME, which says what is wrong."""
    if not name:
        problem = "the topic name is empty"
    elif len(name) > NAME_CHARACTERS_MAX:
        problem = f"the topic name has {len(name)} characters; the limit is {NAME_CHARACTERS_MAX}"
    elif name in (".", ".."):
        problem = f'a topic cannot be named "{name}"'
    elif not _NAME.fullmatch(name):
        problem = f"topic name {name!r} has characters other than a-z A-Z 0-9 . _ -"
    else:
        return
    raise ServiceError(Reason.INVALID_TOPIC_NAME, problem)
