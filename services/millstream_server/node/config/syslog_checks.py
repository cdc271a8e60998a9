"""Rejects syslog settings that cannot work or are unsafe. This module does no I/O."""

from collections.abc import Mapping
from typing import Any

from millstream_metadata.security.principals import check_user_name
from millstream_metadata.topics.topic_name import check_topic_name
from millstream_protocol.errors import ServiceError
from millstream_server.node.config.listeners import Listener
from millstream_server.runtime.network.addresses import is_loopback, split_address


def check_syslog_address(address: str) -> str:
    """Validate the address of a syslog port, which may be empty, and return it."""
    if "://" in address:
        raise ValueError(
            "write only host:port: syslog.listener serves both UDP and TCP, and "
            "syslog.tls.listener serves TLS"
        )
    if address and not split_address(address)[1]:
        raise ValueError("choose a port other than 0, because senders cannot discover it")
    return address


def check_syslog(settings: Mapping[str, Any], listeners: list[Listener]) -> None:
    """Raise a ValueError that says what to change. The node opens at least one syslog port."""
    plain = settings["syslog.listener"]
    user = settings["syslog.user"]
    try:
        check_topic_name(settings[key := "syslog.topic"])
        if user:
            check_user_name(settings[key := "syslog.user"])
    except ServiceError as error:
        raise ValueError(f"{key}: {error.message}") from None
    is_secured = any(
        listener.has_tls or listener.authentication_mode != "off" for listener in listeners
    )
    if is_secured and not user:
        raise ValueError(
            "syslog has no login, so a secured node opens no syslog port without syslog.user: set "
            "it to the user that all senders write as, and allow that user to write to the topic "
            f"{settings['syslog.topic']}"
        )
    if plain and not (settings["plaintext.allow"] or is_loopback(split_address(plain)[0])):
        raise ValueError(
            f"syslog.listener {plain} is not a loopback address: use syslog.tls.listener, or set "
            "plaintext.allow=true if everyone in that network may write"
        )
    own_files = settings["syslog.tls.certificate.file"], settings["syslog.tls.key.file"]
    can_inherit = listeners[0].has_tls and not any(own_files)
    if settings["syslog.tls.listener"] and not (all(own_files) or can_inherit):
        raise ValueError(
            "syslog.tls.listener needs a certificate: set both syslog.tls.certificate.file and "
            "syslog.tls.key.file"
        )
