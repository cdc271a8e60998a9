"""Rejects settings of listeners that cannot work or are unsafe. This module does no I/O."""

from itertools import combinations

from millstream_server.node.config.listener_syntax import ListenerEntry, override_key
from millstream_server.node.config.listeners import PROTOCOL_NAMES, Listener
from millstream_server.runtime.network.addresses import EVERYWHERE, is_loopback, split_address


def check_listeners(
    listeners: list[Listener],
    *,
    advertises: bool,
    authorization_mode: str,
    admin_listener: str,
    own_voter_address: str | None,
) -> None:
    """Raise a ValueError that says what to change. ``advertises`` is false for a node that has only
    the metadata role."""
    for listener in listeners:
        if listener.ports:
            _check_tls_files(listener)
            _check_protocol_names(listener)
            _check_plaintext(listener)
        if advertises:
            _check_advertised(listener)
        if authorization_mode != "off" and listener.authentication_mode == "off":
            where = f" on every listener, but {listener.label} has none" if listeners[1:] else ""
            raise ValueError(
                f"authorization.mode={authorization_mode} needs authentication.mode="
                f"optional or required{where}"
            )
    _check_distinct(listeners, admin_listener)
    _check_own_voter(listeners, own_voter_address)


def _check_tls_files(listener: Listener) -> None:
    own = listener.overrides
    certificate, key, ca = (
        override_key(listener.name, f"tls.{kind}.file") for kind in ("certificate", "key", "ca")
    )
    if bool(own.tls_certificate_file) != bool(own.tls_key_file):
        raise ValueError(f"set both {certificate} and {key}, or neither")
    if not listener.has_tls:
        # Without this check, a forgotten certificate would leave the listener unencrypted.
        if own.tls_enable is None and (own.tls_ca_file or own.tls_client_auth):
            raise ValueError(
                f"{listener.label} has TLS settings but no certificate: set {certificate} and "
                f"{key}, or {override_key(listener.name, 'tls.enable')}=false"
            )
        return
    if not (listener.tls_certificate_file and listener.tls_key_file):
        raise ValueError(
            f"{listener.label} needs a certificate for TLS: set {certificate} and {key}"
        )
    if not listener.tls_ca_file and listener.is_first:
        raise ValueError(f"set {ca}, because nodes verify each other's certificates with it")
    if not listener.tls_ca_file and listener.tls_client_auth == "required":
        raise ValueError(
            f"{listener.label} requires client certificates but trusts no CA: set {ca}, or "
            f"{listener.key('tls.client.auth')}=optional for clients with passwords or tokens"
        )


def _check_protocol_names(listener: Listener) -> None:
    """In Kafka, a name such as SASL_SSL selects the security. Here it must not promise any that
    the listener lacks."""
    names = {entry.name for port in listener.ports for entry in (port.bound, port.advertised)}
    for name in sorted(names & PROTOCOL_NAMES):
        if name.endswith("SSL") and not listener.has_tls:
            remedy = f"set {listener.key('tls.certificate.file')} and the other tls.* files"
        elif name.endswith("PLAINTEXT") and listener.has_tls:
            remedy = "it uses TLS"
            if listener.name:
                remedy += f" unless {override_key(listener.name, 'tls.enable')} is false"
        elif name.startswith("SASL") and listener.authentication_mode == "off":
            remedy = f"set {listener.key('authentication.mode')}=required"
        else:
            continue
        raise ValueError(
            f"the name {name} does not match the security of its listener, and a name does not "
            f"select a protocol: {remedy}"
        )


def _check_plaintext(listener: Listener) -> None:
    if listener.has_tls or listener.plaintext_allow:
        return
    for port in listener.ports:
        if not is_loopback(port.bound.host):
            tls = "tls.*" if listener.is_first else override_key(listener.name, "tls.*")
            raise ValueError(
                f"{port.key} {port.bound} is not a loopback address: set {tls}, or "
                f"{listener.key('plaintext.allow')}=true if everyone in that network may read "
                "and write"
            )


def _check_advertised(listener: Listener) -> None:
    for port in listener.ports:
        # Released versions accept this for their only listener, so the node merely warns about it.
        is_tolerated = listener.is_first and not port.advertised.name
        if port.advertised.host in EVERYWHERE and not is_tolerated:
            name = port.advertised.name or listener.name
            raise ValueError(
                f"{listener.label} would advertise {port.address}, to which no client can "
                f"connect: put {name}://HOST:PORT into {port.advertised_key}, with the address "
                "that its clients use"
            )


def _check_distinct(listeners: list[Listener], admin_listener: str) -> None:
    """The ports of the first listener are not compared with each other. ``millstream up`` moves
    them after validation, and a conflict is reported when they are bound."""
    ports = [(listener, port) for listener in listeners for port in listener.ports]
    for (first, port), (other, second) in combinations(ports, 2):
        if first.is_first and other.is_first:
            continue
        if _overlap(port.bound, second.bound):
            raise ValueError(
                f"{port.bound} in {port.key} and {second.bound} in {second.key} have the same "
                "port: each listener needs its own port for each protocol"
            )
        if port.address == second.address and split_address(port.address)[1]:
            raise ValueError(
                f"{port.bound} in {port.key} and {second.bound} in {second.key} are both "
                f"advertised as {port.address}: each port needs its own address"
            )
    if admin_listener:
        admin = ListenerEntry("", *split_address(admin_listener))
        for listener, port in ports:
            if not listener.is_first and _overlap(port.bound, admin):
                raise ValueError(f"{port.bound} in {port.key} has the port of admin.listener")


def _overlap(first: ListenerEntry, other: ListenerEntry) -> bool:
    hosts = {first.host, other.host}
    # A socket on 0.0.0.0 takes the port on all IPv4 addresses, and one on :: on all addresses.
    is_covered = "::" in hosts or ("0.0.0.0" in hosts and not any(":" in host for host in hosts))
    return first.port == other.port != 0 and (len(hosts) == 1 or is_covered)


def _check_own_voter(listeners: list[Listener], address: str | None) -> None:
    """Kafka's controllers have a listener of their own, but Raft uses the first listener here."""
    if address is None:
        return
    number = split_address(address)[1]
    matching = [
        listener
        for listener in listeners
        if listener.grpc and number in (listener.grpc.bound.port, listener.grpc.advertised.port)
    ]
    if number and matching and not matching[0].is_first:
        raise ValueError(
            f"controller.quorum.voters has the port of {matching[0].label} for this node, but "
            "nodes connect to each other only through the first entry of listeners"
        )
