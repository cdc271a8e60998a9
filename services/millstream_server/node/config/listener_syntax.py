"""Parses the settings of listeners: lists of ``[NAME://]host:port``, and the keys of the form
``listener.name.NAME.SETTING``. This module does no I/O."""

import re
from collections.abc import Iterable, Mapping
from typing import Any, Literal, NamedTuple

from pydantic import BaseModel, ConfigDict, Field, ValidationError

from millstream.shared.wording import similar
from millstream_server.runtime.network.addresses import join_address, split_address
from millstream_server.runtime.rpc.listener_policy import AuthenticationMode

OVERRIDE_PREFIX = "listener.name."
_NAME = re.compile(r"[A-Za-z]([A-Za-z0-9_]{0,38}[A-Za-z0-9])?")


class ListenerEntry(NamedTuple):
    """One element of a list of listeners."""

    #: In upper case; empty if the entry has no name.
    name: str
    host: str
    port: int

    @property
    def address(self) -> str:
        """``host:port``."""
        return join_address(self.host, self.port)

    def __str__(self) -> str:
        return f"{self.name}://{self.address}" if self.name else self.address


def parse_entries(text: str) -> list[ListenerEntry]:
    """Parse a list of listeners. Raises ValueError."""
    entries = [_entry(part.strip()) for part in text.split(",") if part.strip()]
    names = [entry.name for entry in entries]
    if names.count("") > 1:
        raise ValueError("only one entry may have no name: write the others as NAME://host:port")
    for name in names:
        if names.count(name) > 1:
            raise ValueError(f"the name {name} appears twice")
    return entries


def format_entries(entries: Iterable[ListenerEntry]) -> str:
    """The inverse of ``parse_entries``."""
    return ",".join(map(str, entries))


def _entry(text: str) -> ListenerEntry:
    name, separator, address = text.rpartition("://")
    if separator and not _NAME.fullmatch(name):
        raise ValueError(
            f"{name!r} is not a listener name: use up to 40 letters, digits and underscores, "
            "begin with a letter, and do not end with an underscore"
        )
    if separator and re.fullmatch(r":[0-9]+", address):  # as in Kafka, all interfaces
        address = f"0.0.0.0{address}"
    return ListenerEntry(name.upper(), *split_address(address))


def _override(setting: str, description: str) -> Any:
    return Field(None, alias=setting, description=description)


class Overrides(BaseModel):
    """The security settings that one listener can override. None: the node's setting applies."""

    model_config = ConfigDict(frozen=True, extra="forbid")

    tls_enable: bool | None = _override(
        "tls.enable",
        "Whether the listener uses TLS. By default, it does if it has a certificate, either its "
        "own or the node's.",
    )
    tls_certificate_file: str | None = _override(
        "tls.certificate.file",
        "PEM file with the listener's certificate chain. Except on the first listener, it need "
        "not name the node, and any CA may have issued it.",
    )
    tls_key_file: str | None = _override(
        "tls.key.file", "PEM file with the private key of the listener's certificate."
    )
    tls_ca_file: str | None = _override(
        "tls.ca.file",
        "PEM file with the CAs that are trusted for the certificates of the listener's clients. "
        "Empty, with tls.client.auth=optional: the listener requests no client certificate.",
    )
    tls_client_auth: Literal["required", "optional"] | None = _override(
        "tls.client.auth", "Whether the listener's TLS clients need a certificate."
    )
    authentication_mode: AuthenticationMode | None = _override(
        "authentication.mode", "Whether the listener checks and requires credentials."
    )
    plaintext_allow: bool | None = _override(
        "plaintext.allow", "Allow the listener to use a non-loopback address without TLS."
    )
    plaintext_credentials_allow: bool | None = _override(
        "plaintext.credentials.allow",
        "Accept passwords and tokens on the listener without TLS from clients on other hosts.",
    )


#: The description of each SETTING in ``listener.name.NAME.SETTING``.
OVERRIDABLE = {
    str(field.alias): field.description or "" for field in Overrides.model_fields.values()
}


def override_key(name: str, setting: str) -> str:
    """Return the key that overrides a setting for the listener with this name."""
    return f"{OVERRIDE_PREFIX}{name.lower()}.{setting}"


def split_override_key(key: str) -> tuple[str, str]:
    """Return the listener's name in upper case, and the setting. Raises ValueError."""
    name, _, setting = key.removeprefix(OVERRIDE_PREFIX).partition(".")
    if not key.startswith(OVERRIDE_PREFIX):
        raise ValueError(f"unknown key {key!r}")
    if setting not in OVERRIDABLE:
        near = similar(setting, OVERRIDABLE, similarity=0.8)
        advice = f"a listener can override only {', '.join(OVERRIDABLE)}"
        if near:
            advice = f"did you mean {override_key(name, near[0])!r}?"
        raise ValueError(f"unknown key {key!r}; {advice}")
    if name != name.lower():
        raise ValueError(f"unknown key {key!r}; write the listener's name in lower case")
    return name.upper(), setting


def override_key_of_variable(bare: str) -> str | None:
    """Return the key that an environment variable sets, given its name without the prefix; None if
    it overrides no setting. A name may contain underscores, so the setting is matched first."""
    normalized = bare.replace("__", "_").lower()
    for setting in OVERRIDABLE:
        if found := re.fullmatch(f"listener_name_(.+)_{setting.replace('.', '_')}", normalized):
            return override_key(found[1], setting)
    return None


def parse_overrides(values: Mapping[str, Any]) -> dict[str, Overrides]:
    """Group ``listener.name.*`` keys by the listener's name. Raises ValueError."""
    by_name: dict[str, dict[str, Any]] = {}
    for key, value in values.items():
        name, setting = split_override_key(key)
        by_name.setdefault(name, {})[setting] = value
    parsed = {}
    for name, settings in by_name.items():
        try:
            parsed[name] = Overrides.model_validate(settings)
        except ValidationError as error:
            first = error.errors()[0]
            key = override_key(name, str(first["loc"][0]))
            raise ValueError(f"{key} = {first['input']!r}: {first['msg']}") from None
    return parsed
