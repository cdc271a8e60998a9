"""A broker's settings for alerts."""

from msgspec import Struct


class AlertConfig(Struct, frozen=True):
    """``NodeConfig`` documents the settings."""

    interval_ms: int = 5_000
    #: Empty: the broker's advertised address, with ``scheme``.
    console_url: str = ""
    scheme: str = "http"
    ca_file: str = ""
