"""Loads the configuration: flags override the environment, which overrides the file, which
overrides the defaults."""

import os.path
from collections.abc import Mapping
from typing import Any

from msgspec import Struct
from pydantic import ValidationError

from millstream.shared.units import unit_of
from millstream.shared.wording import similar
from millstream_server.node.config.listener_syntax import (
    OVERRIDE_PREFIX,
    override_key_of_variable,
    split_override_key,
)
from millstream_server.node.config.model import NodeConfig
from millstream_server.node.config.service_links import is_service_link
from millstream_server.runtime.text.settings_files import (
    Setting,
    parse_settings,
    warn_about_duplicate,
)

ENVIRONMENT_PREFIX = "MILLSTREAM_"
RESTORE_FILE = "restore.toml"
# Read by the command line, not by nodes.
_CLIENT_VARIABLES = frozenset(
    {
        "BOOTSTRAP_SERVERS",
        "DATA",
        "PROFILE",
        "CONFIG",
        "TOKEN",
        "TOKEN_FILE",
        "USERNAME",
        "PASSWORD",
    }
)
# A value of these settings may be invalid because it contains credentials.
_UNREPEATED_KEYS = ("archive.url", "archive.endpoint", "restore.from")
_FIRST_ENTRY = "; nodes connect to each other through the first entry of listeners"
# What replaces Kafka's settings for listeners.
_KAFKA_ADVICE = {
    "inter.broker.listener.name": _FIRST_ENTRY,
    "controller.listener.names": _FIRST_ENTRY,
    "listener.security.protocol.map": "; set listener.name.NAME.tls.enable and "
    "listener.name.NAME.authentication.mode instead",
}


class ConfigError(ValueError):
    """The configuration is invalid. The message is one plain sentence for the operator."""


class LoadedConfig(Struct, frozen=True):
    """A configuration, and the origin of every value that is not a default."""

    config: NodeConfig
    origins: Mapping[str, str]
    # Variables with the prefix that resemble no setting. They belong to another program, or are a
    # mistake.
    unread_variables: tuple[str, ...] = ()


def known_keys() -> dict[str, str]:
    """Return every setting with its description."""
    return {
        field.alias: field.description or ""
        for field in NodeConfig.model_fields.values()
        if field.alias is not None
    }


def load_config(
    file_path: str | None, environment: Mapping[str, str], flags: Mapping[str, Any]
) -> LoadedConfig:
    """Merge the sources and validate the result. The keys of ``flags`` are dotted names. Raises
    ConfigError."""
    values, origins, unread, places = merge_sources(file_path, environment, flags)
    folder = str(values.get("data.dir", NodeConfig.model_fields["data_dir"].default))
    for key, value in restore_settings(folder).items():
        values.setdefault(key, value)
        origins.setdefault(key, f"file {os.path.join(folder, RESTORE_FILE)}")
    try:
        return LoadedConfig(NodeConfig.model_validate(values), origins, unread)
    except ValidationError as error:
        raise ConfigError(_sentence(error, values, origins | places)) from None
    except ValueError as error:
        raise ConfigError(str(error)) from None


def restore_settings(folder: str) -> dict[str, Any]:
    """Return the settings that ``millstream restore`` left in a data folder. Raises ConfigError."""
    path = os.path.join(folder, RESTORE_FILE)
    return {one.name: one.value for one in _read_file(path)} if os.path.exists(path) else {}


def merge_sources(
    file_path: str | None, environment: Mapping[str, str], flags: Mapping[str, Any]
) -> tuple[dict[str, Any], dict[str, str], tuple[str, ...], dict[str, str]]:
    """Return the values without validating them, their origins, the ignored variables, and the
    origins for errors, which include the line of a property. Raises ConfigError."""
    values: dict[str, Any] = {}
    origins: dict[str, str] = {}
    places: dict[str, str] = {}
    from_environment, unread = _read_environment(environment)
    for key, value, place in _read_file(file_path) if file_path else ():
        values[key], origins[key], places[key] = value, f"file {file_path}", f"file {place}"
        _check_key(key, places[key])
    for origin, source in (("environment", from_environment), ("flag", flags)):
        for key, value in source.items():
            _check_key(key, origin)
            values[key], origins[key], places[key] = value, origin, origin
    return values, origins, unread, places


def _check_key(key: str, origin: str) -> None:
    if key.startswith(OVERRIDE_PREFIX):
        try:
            split_override_key(key)
        except ValueError as error:
            raise ConfigError(f"{origin}: {error}") from None
    elif key not in known_keys():
        raise ConfigError(f"{origin}: unknown key {key!r}{_KAFKA_ADVICE.get(key) or _nearest(key)}")


def _read_file(path: str) -> list[Setting]:
    """Read TOML, or ``key=value`` lines if the file name ends in ``.properties``."""
    try:
        with open(path, "rb") as file:
            data = file.read()
    except OSError as error:
        raise ConfigError(f"cannot read {path}: {error.strerror}") from None
    is_toml = not path.lower().endswith(".properties")
    try:
        return parse_settings(data, path, is_toml=is_toml)
    except ValueError as error:
        raise ConfigError(f"{path} is not valid{' TOML' * is_toml}: {error}") from None


def _read_environment(environment: Mapping[str, str]) -> tuple[dict[str, str], tuple[str, ...]]:
    """Return the values by setting name, and the names of the ignored variables.

    Other programs use the same prefix: Kubernetes, Docker and images set variables that begin with
    the name of a Service, a container or a product. An unknown variable is therefore an error only
    if it contains a double underscore, which only Millstream's settings use, or if it resembles a
    setting.
    """
    keys = {key.replace(".", "_").upper(): key for key in known_keys()}
    values: dict[str, str] = {}
    unread: list[str] = []
    for name, value in environment.items():
        bare = name.removeprefix(ENVIRONMENT_PREFIX)
        if bare == name or bare in _CLIENT_VARIABLES:
            continue
        # Both MILLSTREAM_NODE__ID and MILLSTREAM_NODE_ID name node.id.
        key = keys.get(bare.replace("__", "_")) or override_key_of_variable(bare)
        if key is not None:
            if values.get(key, value) != value:
                warn_about_duplicate(name, key)
            values[key] = value
        elif is_service_link(name, value):
            continue
        elif "__" in bare or bare.startswith("LISTENER_NAME_") or _nearest(_dotted_name(bare)):
            values[_dotted_name(bare)] = value
        else:
            unread.append(name)
    return values, tuple(unread)


def _dotted_name(bare: str) -> str:
    return bare.replace("__", "_").replace("_", ".").lower()


def _nearest(key: str) -> str:
    near = similar(key, known_keys())
    return f"; did you mean {near[0]!r}?" if near else ""


def _sentence(error: ValidationError, values: Mapping[str, Any], origins: Mapping[str, str]) -> str:
    first = error.errors()[0]
    text = str(first["msg"]).removeprefix("Value error, ")
    if not first["loc"]:
        return text
    key = str(first["loc"][0])
    if unit := unit_of(key):
        limits = first.get("ctx", {})
        if "ge" in limits:
            text = f"must be at least {unit.spell(limits['ge'])}"
        elif "le" in limits:
            text = f"must be at most {unit.spell(limits['le'])}"
    value = "" if key in _UNREPEATED_KEYS else f" = {values.get(key, first['input'])!r}"
    return f"{key}{value} (from {origins.get(key, 'default')}): {text}"
