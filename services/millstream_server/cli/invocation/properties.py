"""Reads client properties from ``-X key=value``, Kafka's ``.properties`` files and TOML."""

import os
import re
from collections.abc import Iterable, Mapping

from millstream_server.cli.invocation.failures import UsageError

BOOTSTRAP = "bootstrap.servers"
#: `millstream setup server` writes this file.
SERVER_ADMIN_FILE = "/etc/millstream/security/admin.properties"
_TLS_FILES = ("ssl.ca.location", "ssl.certificate.location")
_TEXT_ENDINGS = (".id", ".rack", "username", "password", "token")
_URL = re.compile("https?://", re.IGNORECASE)


def server_admin_file() -> str:
    """Return the client settings file for root on an installed server, or else an empty string."""
    is_root = os.name == "posix" and os.geteuid() == 0
    return SERVER_ADMIN_FILE if is_root and os.path.isfile(SERVER_ADMIN_FILE) else ""


def with_standard_names(properties: Mapping[str, str]) -> dict[str, str]:
    """Return the settings under their documented names, such as ``bootstrap.servers`` for
    ``metadata_broker_list``. As in the SDK, the last spelling of a setting wins."""
    if not properties:  # A command without settings may not need the SDK at all.
        return {}
    from millstream.shared.tooling.settings import standard_name

    return {standard_name(name): value for name, value in properties.items()}


def with_variables(message: str, variables: Mapping[str, str]) -> str:
    """Add to an error about settings which variables hold them, given each setting's variable."""
    words = re.split("[ ,;]", message)
    notes = [
        f"{name} is set by {variable}" for name, variable in variables.items() if name in words
    ]
    return "; ".join([message, *notes])


def joined_servers(values: Iterable[str], variables: Mapping[str, str]) -> str:
    """Join values of ``bootstrap.servers``, and reduce each URL to its origin. Messages and file
    names then do not depend on the console's page. Raises InvalidConfigError ``with_variables``."""
    return ",".join(_origins(value, variables) if _URL.search(value) else value for value in values)


def _origins(value: str, variables: Mapping[str, str]) -> str:
    # Imported here, because a command without a URL may not need the SDK at all.
    from millstream import InvalidConfigError
    from millstream.shared.bootstrap import parse_bootstrap

    try:
        return str(parse_bootstrap(value))
    except InvalidConfigError as error:
        raise InvalidConfigError(with_variables(error.message, variables)) from None


def with_implied_tls(properties: dict[str, str]) -> dict[str, str]:
    """Enable TLS if the settings name a CA or a certificate, but no protocol."""
    if properties.get("security.protocol") or not any(map(properties.get, _TLS_FILES)):
        return properties
    return {**properties, "security.protocol": "SSL"}


def parse_assignments(items: Iterable[str], flag: str) -> dict[str, str]:
    """Parse ``key=value`` items. Raises a UsageError that names the option ``flag``."""
    out: dict[str, str] = {}
    for item in items:
        key, equals, value = item.partition("=")
        if not equals or not key.strip():
            # Imported here, because a successful command may not need the SDK at all.
            from millstream.shared.secrets import masked

            raise UsageError(f"{flag} {masked(item)}: write it as {flag} key=value")
        out[key.strip()] = value.strip()
    return out


def read_properties_file(path: str, named_by: str = "") -> dict[str, str]:
    """Read client properties from a file: TOML if its name ends in ``.toml``, ``key=value`` lines
    otherwise. Raises UsageError if it cannot be read. The error mentions ``named_by``, which is the
    option or the variable that holds the path."""
    # Imported here, because a command without settings may not need the SDK at all.
    from millstream.shared.tooling.settings import standard_name
    from millstream_server.runtime.text.settings_files import parse_settings

    shown = f"{named_by} {path}" if named_by else path
    try:
        with open(path, "rb") as file:
            data = file.read()
    except OSError as error:
        raise UsageError(f"cannot read {shown}: {error.strerror}") from None
    is_toml = path.lower().endswith(".toml")
    try:
        # A fraction keeps its spelling, which matters in a password such as 1.10.
        settings = parse_settings(
            data, path, is_toml=is_toml, standard_name=standard_name, parse_float=str
        )
    except ValueError as error:
        raise UsageError(f"{shown}: {error}") from None
    for name, value, _ in settings:
        # TOML reads a password such as 0x10 or 1_000 as a number, which loses its spelling.
        if not isinstance(value, str) and standard_name(name).endswith(_TEXT_ENDINGS):
            spelling = re.escape(_text(value).encode())
            if not re.search(rb"=\s*%b\s*(?:[#,}\r\n]|\Z)" % spelling, data):
                raise UsageError(f"{shown}: put the value of {name} in quotes")
    return {setting.name: _text(setting.value) for setting in settings}


def _text(value: object) -> str:
    if isinstance(value, bool):
        return "true" if value else "false"
    if isinstance(value, list):
        return ",".join(_text(item) for item in value)
    return str(value)
