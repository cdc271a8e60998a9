"""Imports the server for the commands that need it, or reports that it is not installed."""

import importlib.util
from typing import TYPE_CHECKING, Any

from millstream_server.cli.invocation.failures import CommandError, UsageError
from millstream_server.runtime.system.imports import import_without

if TYPE_CHECKING:
    from collections.abc import Mapping

    from millstream_server.node.config.sources import LoadedConfig


_LIBRARIES = (
    "structlog",
    "pydantic",
    "pysyncobj",
    "prometheus_client",
    "grpc_health",
    "h11",
    "httpx",
    "re2",
    "stringzilla",
    "opentelemetry",
)


def require_server() -> None:
    """Raise CommandError if the server's libraries are missing."""
    for name in _LIBRARIES:
        if importlib.util.find_spec(name) is None:
            raise CommandError(
                f"the server needs {name}: install it with pip install 'millstream[server]'"
            )


def require_cryptography() -> None:
    """Raise CommandError if the library that creates certificates is missing."""
    if importlib.util.find_spec("cryptography") is None:
        raise CommandError(
            "creating certificates needs cryptography: install it with pip install "
            "'millstream[cli]'"
        )


def load_node_config(
    path: str, environment: "Mapping[str, str]", flags: "Mapping[str, Any]"
) -> "LoadedConfig":
    """Load a node's configuration. Raises UsageError if it is invalid."""
    require_server()
    # structlog uses rich only to colour tracebacks, which a node logs as plain text. Importing it
    # would take a tenth of the node's start.
    import_without("structlog", "rich")
    from millstream_server.node.config.sources import ConfigError, load_config

    try:
        return load_config(path or None, environment, flags)
    except ConfigError as error:
        raise UsageError(str(error)) from None
