"""A broker's settings for alerts."""

from msgspec import Struct


class AlertConfig(Struct, frozen=True):
    """``NodeConfig`` documents the settings."""

    interval_ms: int = 5_000
    console_url: str = ""
    ca_file: str = ""
