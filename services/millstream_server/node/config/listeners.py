"""Combines the settings of a node into its listeners. This module does no I/O.

A listener has a gRPC port, a Kafka port or both, and one set of security settings for them. The
*first listener* is the first entry of ``listeners``. Only it accepts other nodes, and its name is
never sent to them, so it may have none. ``listener_checks`` rejects unsafe combinations.

Only the first listener accepts requests to add or move a voter, because the controller connects to
the given address as a node. In the metadata, the first listener has the empty name, and uses the
registration's own host and port.
"""

from collections.abc import Callable, Collection, Mapping
from typing import Any, Literal

from msgspec import Struct
from msgspec.structs import replace

from millstream_server.node.config.listener_syntax import (
    OVERRIDABLE,
    OVERRIDE_PREFIX,
    ListenerEntry,
    Overrides,
    format_entries,
    override_key,
    parse_entries,
    parse_overrides,
)
from millstream_server.runtime.network.addresses import EVERYWHERE, join_address
from millstream_server.runtime.rpc.listener_policy import AuthenticationMode, ListenerPolicy

#: Kafka uses the names of its security protocols as the default names of listeners.
PROTOCOL_NAMES = frozenset({"PLAINTEXT", "SSL", "SASL_PLAINTEXT", "SASL_SSL"})


class Port(Struct, frozen=True):
    """The gRPC port or the Kafka port of a listener."""

    #: The settings with its addresses.
    key: str
    advertised_key: str
    bound: ListenerEntry
    #: Its port number is 0 if that of the bound socket is advertised.
    advertised: ListenerEntry

    def reached_at(self, bound_port: int) -> tuple[str, int]:
        """Return the host and port that clients connect to, given the port that the socket got."""
        return self.advertised.host, self.advertised.port or bound_port

    @property
    def address(self) -> str:
        """The ``host:port`` that clients connect to, as far as the settings determine it."""
        return join_address(*self.reached_at(self.bound.port))


class Listener(Struct, frozen=True):
    """One listener, with the security settings that apply to it."""

    #: In upper case. Only the first listener may have none.
    name: str
    is_first: bool
    grpc: Port | None
    kafka: Port | None
    overrides: Overrides
    has_tls: bool
    tls_certificate_file: str
    tls_key_file: str
    tls_ca_file: str
    tls_client_auth: Literal["required", "optional"]
    authentication_mode: AuthenticationMode
    plaintext_allow: bool
    plaintext_credentials_allow: bool

    @property
    def ports(self) -> list[Port]:
        """The ports that the node opens."""
        return [port for port in (self.grpc, self.kafka) if port is not None]

    @property
    def label(self) -> str:
        """Names the listener in messages."""
        return f"the listener {self.name}" if self.name else "the default listener"

    @property
    def policy(self) -> ListenerPolicy:
        """The part of the settings that applies to each caller."""
        return ListenerPolicy(
            "" if self.is_first else self.name,
            self.authentication_mode,
            self.has_tls,
            self.plaintext_credentials_allow,
        )

    def value(self, setting: str) -> object:
        """Return the effective value of a setting that a listener can override."""
        return self.has_tls if setting == "tls.enable" else getattr(self, setting.replace(".", "_"))

    def key(self, setting: str) -> str:
        """Return the key with which an operator changes a security setting of this listener."""
        is_own = not self.is_first or getattr(self.overrides, setting.replace(".", "_")) is not None
        return override_key(self.name, setting) if is_own else setting


def listeners_of(settings: Mapping[str, Any], *, opens_kafka: bool) -> list[Listener]:
    """Return the listeners of a node with these settings, beginning with the first listener.
    Raises ValueError if the names in the settings do not match."""
    entries = parse_entries(settings["listeners"])
    if not entries:
        raise ValueError("listeners is empty: set it to host:port")
    if not all(entry.name for entry in entries[1:]):
        raise ValueError(
            "the entry without a name must be the first in listeners, because nodes connect to "
            "each other through the default listener"
        )
    first = entries[0].name
    bound = {entry.name: entry for entry in entries}
    advertised = _by_name("advertised.listeners", settings["advertised.listeners"], first, bound)
    _check_bound("advertised.listeners", advertised, "listeners", bound)
    grpc = {
        name: Port(
            "listeners", "advertised.listeners", entry, advertised.get(name) or _unnamed(entry)
        )
        for name, entry in bound.items()
    }
    kafka = _kafka_ports(settings, first, grpc, advertised)
    names = list({**grpc, **kafka})
    overrides = parse_overrides(
        {key: value for key, value in settings.items() if key.startswith(OVERRIDE_PREFIX)}
    )
    for name in overrides.keys() - set(filter(None, names)):
        raise ValueError(
            f"{override_key(name, '*')} is set, but neither listeners nor kafka.listener has a "
            f"separate listener with the name {name}"
        )
    listeners = [
        _listener(
            settings, name, name == first, grpc.get(name), kafka.get(name), overrides.get(name)
        )
        for name in names
    ]
    return listeners if opens_kafka else [replace(listener, kafka=None) for listener in listeners]


def with_ports(text: str, port_of: Callable[[str, int], int]) -> str:
    """Return a list of listeners with each port replaced by ``port_of(host, port)``."""
    return format_entries(
        entry._replace(port=port_of(entry.host, entry.port)) for entry in parse_entries(text)
    )


def _unnamed(entry: ListenerEntry) -> ListenerEntry:
    """The advertised address of a port that has no entry for it."""
    return ListenerEntry("", entry.host, 0)


def _by_name(key: str, text: str, first: str, known: Collection[str]) -> dict[str, ListenerEntry]:
    """Assign entries to listeners. The first listener gets the entry without a name, or a single
    entry such as ``PLAINTEXT://host:9092`` whose name is only a habit from Kafka."""
    entries = parse_entries(text)
    if len(entries) == 1 and entries[0].name in PROTOCOL_NAMES.difference(known):
        return {first: entries[0]}
    found = {entry.name or first: entry for entry in entries}
    if len(found) < len(entries):
        raise ValueError(
            f"{key} has two entries for {first}, because an entry without a name belongs to the "
            "first listener"
        )
    return found


def _check_bound(
    advertised_key: str, advertised: Collection[str], key: str, bound: Collection[str]
) -> None:
    for name in advertised:
        if name not in bound:
            entry = f"an entry for {name}" if name else "an entry without a name"
            raise ValueError(f"{advertised_key} has {entry}, but {key} has none")


def _kafka_ports(
    settings: Mapping[str, Any], first: str, grpc: dict[str, Port], grpc_advertised: Collection[str]
) -> dict[str, Port]:
    bound = _by_name("kafka.listener", settings["kafka.listener"], first, grpc)
    key = "kafka.advertised.listener"
    advertised = _by_name(key, settings[key], first, {*grpc, *bound})
    if not bound:  # the Kafka port can be disabled without removing its advertised address
        advertised.pop(first, None)
    _check_bound(key, advertised, "kafka.listener", bound)
    ports = {}
    for name, entry in bound.items():
        default = _unnamed(entry)
        if name in grpc_advertised and entry.host in {*EVERYWHERE, grpc[name].bound.host}:
            default = _unnamed(grpc[name].advertised)
        ports[name] = Port("kafka.listener", key, entry, advertised.get(name, default))
    return ports


def _listener(
    settings: Mapping[str, Any],
    name: str,
    is_first: bool,
    grpc: Port | None,
    kafka: Port | None,
    overrides: Overrides | None,
) -> Listener:
    overrides = overrides or Overrides()
    inherited = {setting: settings[setting] for setting in OVERRIDABLE if setting in settings}
    values = inherited | overrides.model_dump(by_alias=True, exclude_none=True)
    has_tls = values.pop("tls.enable", bool(values["tls.certificate.file"]))
    fields = {setting.replace(".", "_"): value for setting, value in values.items()}
    return Listener(name, is_first, grpc, kafka, overrides, has_tls, **fields)
