"""``millstream up``: runs a cluster on this machine."""

import os
from contextlib import ExitStack
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any

import typer

from millstream_server.cli.commands.nodes.local.secured_folder import SecuredFolder
from millstream_server.cli.invocation.failures import CommandError, Finished, UsageError
from millstream_server.cli.invocation.invocation import Invocation
from millstream_server.cli.invocation.properties import parse_assignments
from millstream_server.cli.invocation.server_extra import load_node_config, require_server

if TYPE_CHECKING:
    from millstream_server.local_cluster.prometheus import ScrapeTarget
    from millstream_server.node.config import NodeConfig

DATA_VARIABLE = "MILLSTREAM_DATA"
DEFAULT_DATA = "millstream-data"
DEFAULT_PORT = 9092
_ADMIN_PORT = 9644
_EMBEDDED_MARK = "node.json"
_EMBEDDED_STEM = "node"
_METADATA_NODES = 3
_COORDINATORS = 2
_KAFKA_KEY = "kafka.listener"
_SYSLOG_KEY = "syslog.listener"
_ADMIN_KEY = "admin.listener"
_SYSLOG_TLS_KEY = "syslog.tls.listener"
_CONSOLE_KEY = "console.enable"


def up(
    invocation: Invocation,
    port: Annotated[
        int,
        typer.Option(
            "--port",
            metavar="PORT",
            help="The gRPC port. With `--brokers`, the brokers use consecutive ports from "
            "this one.",
            min=1,
            max=65535,
        ),
    ] = DEFAULT_PORT,
    kafka_port: Annotated[
        int | None,
        typer.Option(
            "--kafka-port",
            metavar="PORT",
            help="The port for Kafka clients, or 0 to disable it. With `--brokers`, the "
            "brokers use consecutive ports from this one. The default is the port after "
            "the gRPC ports, or any free port if that one is in use.",
            min=0,
            max=65535,
        ),
    ] = None,
    syslog_port: Annotated[
        int | None,
        typer.Option(
            "--syslog-port",
            metavar="PORT",
            help="Receive syslog over UDP and TCP on this port. With `--brokers`, the brokers use "
            "consecutive ports from this one.",
            min=1,
            max=65535,
        ),
    ] = None,
    data: Annotated[
        str,
        typer.Option(
            "--data",
            metavar="FOLDER",
            help=f"The data folder. The default is `${DATA_VARIABLE}`, or else `./{DEFAULT_DATA}`.",
        ),
    ] = "",
    brokers: Annotated[
        int,
        typer.Option(
            "--brokers",
            metavar="N",
            help=f"Run N brokers, {_METADATA_NODES} metadata nodes and {_COORDINATORS} "
            "coordinators as separate processes.",
            min=0,
            max=64,
        ),
    ] = 0,
    no_restart: Annotated[
        bool,
        typer.Option(
            "--no-restart",
            help="With `--brokers`, leave a node down after it exits, to rehearse an outage. "
            "`kill -USR1` on this command starts such nodes again.",
        ),
    ] = False,
    sample: Annotated[
        bool,
        typer.Option(
            "--sample",
            help="Write a day of logs from a made-up web shop to the topics `logs.*`, and its "
            "typed orders to `shop.orders`, which a group and a queue read. Keep adding records.",
        ),
    ] = False,
    secure: Annotated[
        bool,
        typer.Option(
            "--secure",
            help="Require TLS and credentials, and enforce ACLs. The data folder keeps a "
            "development CA and an admin token, and then starts only with this option.",
        ),
    ] = False,
    config: Annotated[
        str,
        typer.Option(
            "--config", metavar="FILE", help="Read node settings from a TOML or `.properties` file."
        ),
    ] = "",
    settings: Annotated[
        list[str] | None,
        typer.Option(
            "-X",
            metavar="KEY=VALUE",
            help="Set any node setting. `millstream config show --effective` lists them.",
        ),
    ] = None,
) -> None:
    """Run Millstream on this machine.

    By default, one process runs all three roles and listens on loopback. Topics are created
    automatically, and brokers serve the web console. Ctrl-C stops the cluster, and its data is kept
    for the next start.
    """
    require_server()
    folder = Path(data or os.environ.get(DATA_VARIABLE) or DEFAULT_DATA)
    given = parse_assignments(settings or (), "-X")
    if kafka_port is not None and _KAFKA_KEY in given:
        raise CommandError(f"pass either --kafka-port or -X {_KAFKA_KEY}, not both")
    if syslog_port is not None:
        if _SYSLOG_KEY in given:
            raise CommandError(f"pass either --syslog-port or -X {_SYSLOG_KEY}, not both")
        given[_SYSLOG_KEY] = f"127.0.0.1:{syslog_port}"
    if no_restart and not brokers:
        raise CommandError("--no-restart needs --brokers: a single process is never restarted")
    if kafka_port == 0:
        given[_KAFKA_KEY] = ""
    secured = SecuredFolder(folder) if secure else None
    if secured:
        # The TLS settings are still missing here, so the listeners must be accepted without them.
        without_tls = {"plaintext.allow": "true", **given, _SYSLOG_TLS_KEY: ""}
        secured.check_no_conflict(load_node_config(config, os.environ, without_tls))
    else:
        SecuredFolder(folder).check_not_secured("pass --secure")
    if brokers:
        _up_cluster(
            invocation,
            folder,
            port,
            kafka_port,
            brokers,
            config,
            given,
            sample,
            secured,
            restarts=not no_restart,
        )
    else:
        with ExitStack() as held:
            _up_embedded(invocation, folder, port, kafka_port, config, given, sample, secured, held)


def _up_embedded(
    invocation: Invocation,
    folder: Path,
    port: int,
    kafka_port: int | None,
    config_path: str,
    given: dict[str, str],
    sample: bool,
    secured: SecuredFolder | None,
    held: ExitStack,
) -> None:
    from millstream_server.cli.commands.nodes.local.announcement import StartAnnouncement
    from millstream_server.cli.commands.nodes.local.embedded import run_embedded
    from millstream_server.local_cluster.connection import CONNECTION_FILE
    from millstream_server.runtime.network.addresses import own_address, split_address
    from millstream_server.runtime.network.ports import claimed_port

    if (folder / CONNECTION_FILE).exists():
        raise CommandError(
            f"{folder} contains a cluster of several processes: start it with --brokers, or choose "
            "another folder with --data"
        )
    listeners = given.get("listeners") or _named_listeners(config_path)
    if not listeners:
        _check_port(port)
    flags: dict[str, Any] = {
        "auto.create.topics.enable": "true",
        "log.level": _log_level(invocation),
        **given,
        **(secured.node_settings(_EMBEDDED_STEM) if secured else {}),
        "data.dir": str(folder),
        "listeners": listeners or f"127.0.0.1:{port}",
    }
    loaded = load_node_config(config_path, os.environ, flags)
    flags["listeners"] = _with_fixed_ports(loaded.config.listeners)
    if _CONSOLE_KEY not in loaded.origins:
        flags[_CONSOLE_KEY] = "true"
    if _ADMIN_KEY not in loaded.origins:
        flags[_ADMIN_KEY] = f"127.0.0.1:{held.enter_context(claimed_port(_ADMIN_PORT))}"
    loaded = load_node_config(config_path, os.environ, flags)
    if kafka_port or _KAFKA_KEY not in loaded.origins or loaded.config.has_kafka_listener:
        flags[_KAFKA_KEY] = _kafka_listener(invocation, loaded.config, kafka_port)
        loaded = load_node_config(config_path, os.environ, flags)
    node = loaded.config
    kafka_ports = [listener.kafka for listener in node.all_listeners if listener.kafka]
    kafka_address = kafka_ports[0].address if kafka_ports else ""
    address = node.node_address
    others = [
        (listener.name, port) for listener in node.all_listeners[1:] for port in listener.ports
    ]
    for name, other in others:
        protocol = "Kafka" if other in kafka_ports else "gRPC"
        invocation.output.note(f"{protocol} clients of the listener {name} use {other.address}")
    if secured:
        address = own_address(*split_address(address))
        kafka_address = kafka_address and own_address(*split_address(kafka_address))
        addresses = [address, kafka_address, *(other.address for _, other in others)]
        flags["cluster.id"] = _secure_embedded(secured, node, addresses)
        loaded = load_node_config(config_path, os.environ, flags)
    _note_syslog(invocation, node, [_syslog_listeners(node, 0)])
    announcement = StartAnnouncement(
        invocation.output,
        address,
        str(folder),
        kafka_address,
        sample=sample,
        secured=secured,
        has_console=node.serves_console,
        targets=_scrape_targets(node),
    )
    raise Finished(run_embedded(loaded, announcement))


def _syslog_listeners(config: "NodeConfig", index: int) -> dict[str, str]:
    """Return the syslog addresses of the broker with this index, by setting."""
    from millstream_server.node.config.listeners import with_ports

    first = {_SYSLOG_KEY: config.syslog_listener, _SYSLOG_TLS_KEY: config.syslog_tls_listener}
    return {
        key: with_ports(first[key], lambda _, port: port + index) for key in first if first[key]
    }


def _note_syslog(
    invocation: Invocation, config: "NodeConfig", brokers: list[dict[str, str]]
) -> None:
    for key in brokers[0]:
        transports = "UDP or TCP" if key == _SYSLOG_KEY else "TLS"
        addresses = " or ".join(listeners[key] for listeners in brokers)
        invocation.output.note(
            f"syslog that is sent to {addresses} over {transports} goes to the topic "
            f"{config.syslog_topic}"
        )


def _scrape_targets(node: "NodeConfig") -> list["ScrapeTarget"]:
    """Return the admin port of the embedded node, unless it is disabled or not known in advance."""
    from millstream_server.local_cluster.prometheus import ScrapeTarget
    from millstream_server.runtime.network.addresses import own_address, split_address

    host, port = split_address(node.admin_listener) if node.admin_listener else ("", 0)
    if not port:
        return []
    roles = ",".join(node.process_roles)
    return [ScrapeTarget(own_address(host, port), f"node {node.node_id}", roles)]


def _secure_embedded(secured: SecuredFolder, node: "NodeConfig", addresses: list[str]) -> str:
    """Prepare the security files, and return the cluster id. The lock keeps a folder from being
    marked as secured while another process serves it without security."""
    from millstream_server.node.files.data_folder import DataFolder, DataFolderError
    from millstream_server.runtime.network.addresses import split_address
    from millstream_server.runtime.system.production import SystemFiles

    hosts = [split_address(address)[0] for address in addresses if address]
    folder = DataFolder(node.data_dir, SystemFiles())
    Path(node.data_dir).mkdir(mode=0o700, parents=True, exist_ok=True)
    try:
        folder.lock()
        if found := folder.read_identity():
            folder.check_identity(found, node.cluster_id, node.node_id)
        cluster_id = found.cluster_id if found else node.cluster_id
        return secured.prepare(cluster_id, {_EMBEDDED_STEM: node.node_id}, hosts)
    except DataFolderError as error:
        raise CommandError(str(error)) from None
    finally:
        folder.unlock()


def _named_listeners(config_path: str) -> Any:
    """Return ``listeners`` from the file or the environment if it has names, which other settings
    refer to. Otherwise --port replaces it."""
    from millstream_server.node.config.sources import ConfigError, merge_sources

    try:
        listeners = merge_sources(config_path or None, os.environ, {})[0].get("listeners", "")
    except ConfigError as error:
        raise UsageError(str(error)) from None
    return listeners if "://" in str(listeners) else ""


def _with_fixed_ports(listeners: str) -> str:
    """Replace each port 0 with a free port, because the addresses are printed."""
    from millstream_server.node.config.listeners import with_ports
    from millstream_server.runtime.network.ports import ReservedPorts

    def fixed(host: str, port: int) -> int:
        try:
            return port or reservations.enter_context(ReservedPorts(host)).take()
        except OSError as error:
            raise CommandError(f"cannot listen on {host}: {error.strerror}") from None

    with ExitStack() as reservations:
        return with_ports(listeners, fixed)


def _kafka_listener(invocation: Invocation, config: "NodeConfig", asked: int | None) -> str:
    """Return the value of ``kafka.listener`` for the embedded node.

    The port of its first entry comes from --kafka-port or the configuration, and otherwise follows
    the gRPC port. No port is 0, because the addresses are printed.
    """
    from millstream_server.node.config.listener_syntax import format_entries, parse_entries
    from millstream_server.runtime.network.ports import ReservedPorts

    if config.kafka_listener and not asked:
        return _with_fixed_ports(config.kafka_listener)
    grpc = parse_entries(config.listeners)
    first, *others = parse_entries(config.kafka_listener) or [grpc[0]._replace(name="")]
    host, port = first.host, first.port
    wanted = asked or port + 1
    try:
        with ReservedPorts(host) as ports:
            for own in (*grpc, *others, *parse_entries(config.admin_listener)):
                ports.take_preferred(own.port)
            found = ports.take_preferred(wanted)
    except OSError as error:
        raise CommandError(f"cannot listen on {host}: {error.strerror}") from None
    _check_kafka_port(invocation, wanted, found, is_asked=bool(asked))
    return _with_fixed_ports(format_entries([first._replace(port=found), *others]))


def _check_kafka_port(invocation: Invocation, wanted: int, found: int, *, is_asked: bool) -> None:
    """Report that the Kafka port is in use. Raises CommandError only if the user chose the port."""
    if found == wanted:
        return
    if is_asked:
        raise CommandError(f"port {wanted} is not free: choose another port with --kafka-port")
    invocation.output.note(
        f"port {wanted} is not free, so Kafka clients get port {found}; "
        "set another port with --kafka-port"
    )


def _up_cluster(
    invocation: Invocation,
    folder: Path,
    port: int,
    kafka_port: int | None,
    brokers: int,
    config_path: str,
    given: dict[str, str],
    sample: bool,
    secured: SecuredFolder | None,
    *,
    restarts: bool,
) -> None:
    from millstream_server.cli.commands.nodes.local.cluster_foreground import run_cluster
    from millstream_server.local_cluster import LocalCluster, PortsTakenError
    from millstream_server.local_cluster.reopening import ClusterShapeError, stored_layout

    if (folder / _EMBEDDED_MARK).exists():
        raise CommandError(
            f"{folder} contains a cluster of one process: start it without --brokers, or choose "
            "another folder with --data"
        )
    flags = {"auto.create.topics.enable": "true", **given}
    # Each node validates its configuration too, but would report a mistake only in its log.
    security = secured.node_settings("node-1") if secured else {}
    shared = load_node_config(
        config_path, os.environ, {**flags, **security, "data.dir": str(folder)}
    )
    if shared.config.all_listeners[1:] or shared.config.model_extra:
        raise CommandError(
            "with --brokers each node has one listener: run a single process, or start each node "
            "with 'millstream serve'"
        )
    values = shared.config.model_dump(by_alias=True)
    config = {key: _plain(values[key]) for key in shared.origins if key not in security}
    del config["data.dir"]
    config.setdefault(_CONSOLE_KEY, True)
    if shared.config.restore_from:
        config.setdefault("restore.brokers", brokers)
    for key in ("listeners", _ADMIN_KEY):
        if key in config:
            invocation.output.note(
                f"{key} is ignored: with --brokers, each node has a gRPC port and an admin port of "
                "its own on 127.0.0.1"
            )
    if kafka_port:
        config.pop(_KAFKA_KEY, None)
    if config.get(_KAFKA_KEY) or config.get("kafka.advertised.listener"):
        raise CommandError("with --brokers each node needs its own Kafka address: use --kafka-port")
    first = kafka_port or port + brokers
    kafka_ports = range(first, first + brokers)
    counts = {"metadata": _METADATA_NODES, "broker": brokers, "coordinator": _COORDINATORS}
    node_ids = {f"node-{number}": number for number in range(1, sum(counts.values()) + 1)}
    own = {number: secured.node_settings(stem) for stem, number in node_ids.items() if secured}
    syslog = [_syslog_listeners(shared.config, index) for index in range(brokers)]
    for number, listeners in enumerate(syslog, _METADATA_NODES + 1):
        own[number] = {**own.get(number, {}), **listeners}
    _note_syslog(invocation, shared.config, syslog)
    try:
        stored = stored_layout(folder, counts)
        cluster = LocalCluster.create(
            folder,
            metadata=_METADATA_NODES,
            brokers=brokers,
            coordinators=_COORDINATORS,
            ports=stored.ports if stored else (),
            broker_ports=tuple(range(port, port + brokers)),
            kafka_ports=kafka_ports,
            cluster_id=stored.cluster_id if stored else "",
            config=config,
            node_configs=own,
        )
    except ClusterShapeError as error:
        raise CommandError(f"{error}: choose another folder with --data") from None
    except PortsTakenError as error:
        raise _port_taken(error) from None
    with cluster:
        for wanted, node in zip(kafka_ports, cluster.plan.with_role("broker"), strict=True):
            if node.kafka_port:
                _check_kafka_port(invocation, wanted, node.kafka_port, is_asked=bool(kafka_port))
        if secured:
            secured.prepare(cluster.plan.cluster_id, node_ids)
        raise Finished(
            run_cluster(cluster, invocation.output, secured, sample=sample, restarts=restarts)
        )


def _log_level(invocation: Invocation) -> str:
    return ("warning", "info", "debug")[min(invocation.output.verbosity, 2)]


def _plain(value: object) -> object:
    return list(value) if isinstance(value, tuple) else value


def _check_port(port: int) -> None:
    """Raise CommandError if the port is in use. The node itself would report that only in its
    log."""
    from millstream_server.runtime.network.ports import PortsTakenError, ReservedPorts

    with ReservedPorts() as ports:
        try:
            ports.take(port)
        except PortsTakenError as error:
            raise _port_taken(error) from None


def _port_taken(error: OSError) -> CommandError:
    return CommandError(
        f"{error} with --port (another 'millstream up' also takes the port after its own, unless "
        "it has --kafka-port)"
    )
