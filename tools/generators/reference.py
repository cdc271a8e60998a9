"""Generates the reference pages of docs/ from the descriptions in the code: settings, metrics,
commands and the SDK's errors. Run it with ``make generate NAME=reference``. ``check_reference`` finds stale
pages."""

import re
import ssl
import tempfile
import textwrap
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, fields
from pathlib import Path
from typing import Any

import annotated_types
import grpc
import typer
from prometheus_client.parser import text_string_to_metric_families

import millstream
from millstream import Admin, Consumer, MillstreamError, NewTopic, Producer
from millstream._client.config import CLIENTS, SYNONYMS, ClientConfig, dotted
from millstream_metadata.topics.topic_config import TOPIC_CONFIG_KEYS
from millstream_server.cli import help as command_help
from millstream_server.cli.invocation.invocation import CONNECTION_SECTION, GENERAL_SECTION
from millstream_server.cli.main import PROGRAM, app
from millstream_server.local_cluster import LocalCluster
from millstream_server.node.config import NodeConfig
from millstream_server.node.listener_syntax import OVERRIDABLE
from tests.cluster.scraping import scrape
from tests.fakes.certificate_authority import Authority
from tests.fakes.kafka_admin import KafkaAdmin
from tests.waiting import wait_until

DOCS = Path(__file__).resolve().parents[2] / "docs"
UNITS = (
    ("timestamp_seconds", "Unix time, seconds"),
    ("seconds", "seconds"),
    ("bytes", "bytes"),
    ("records", "records"),
    ("offset", "offset"),
    ("high_watermark", "offset"),
)
SIZES = re.compile("bytes|size|memory")
BYTES = ((1024**3, "GiB"), (1024**2, "MiB"), (1024, "KiB"))
TIMES = ((86_400_000, "days"), (3_600_000, "hours"), (60_000, "minutes"), (1000, "s"))
ROLES = {"broker": "Brokers", "metadata": "Metadata nodes", "coordinator": "Group coordinators"}
NOTE = "<!-- Written by `make generate NAME=reference` from the code; change the descriptions there. -->"


def table(titles: Iterable[str], rows: Iterable[Iterable[str]]) -> str:
    titles = tuple(titles)
    lines = [titles, ("---",) * len(titles), *rows]
    escaped = ([cell.replace("|", "\\|") for cell in line] for line in lines)
    return "".join(f"| {' | '.join(cells)} |\n" for cells in escaped)


def number(key: str, value: float) -> str:
    """Format the value of a setting. A large size or duration is followed by a readable form."""
    steps = BYTES if SIZES.search(key) else TIMES if key.endswith(".ms") else ()
    for size, unit in steps:
        if value >= size and value % size == 0:
            count = value // size
            return f"{value} ({count} {unit.removesuffix('s') if count == 1 and unit != 's' else unit})"
    return str(value)


def default(key: str, value: Any) -> str:
    if isinstance(value, bool):
        return f"`{str(value).lower()}`"
    if isinstance(value, tuple):
        value = ",".join(value)
    if isinstance(value, int | float):
        return number(key, value)
    return f"`{value}`" if value not in ("", None) else ""


def allowed(key: str, words: Iterable[str], low: float | None, high: float | None) -> str:
    if words or low is None:
        return ", ".join(f"`{word}`" for word in words)
    return f"from {number(key, low)}" + (f" to {number(key, high)}" if high is not None else "")


# -- configuration ---------------------------------------------------------------------------------
def node_keys() -> Iterator[tuple[str, str, str, str]]:
    for one in NodeConfig.model_fields.values():
        key, low, high = str(one.alias), None, None
        for rule in one.metadata:
            low = rule.ge if isinstance(rule, annotated_types.Ge) else low
            high = rule.le if isinstance(rule, annotated_types.Le) else high
        kind = str(one.annotation)
        words = re.findall(r"'([a-z_]+)'", kind) if "Literal" in kind else ()
        values = default(key, one.default), allowed(key, words, low, high)
        yield f"`{key}`", *values, one.description or ""


def listener_keys() -> Iterator[tuple[str, str]]:
    for setting, description in OVERRIDABLE.items():
        yield f"`listener.name.NAME.{setting}`", description


def topic_keys() -> Iterator[tuple[str, str, str, str]]:
    for one in TOPIC_CONFIG_KEYS.values():
        high = one.maximum if one.maximum < 2**63 - 1 else None
        value = one.default if one.minimum is None else int(one.default)
        shown = "no limit" if value == 2**63 - 1 else default(one.name, value)
        words = ("true", "false") if one.is_flag else one.words
        limits = "from 0 to 1" if one.is_part else allowed(one.name, words, one.minimum, high)
        yield f"`{one.name}`", shown, limits, one.documentation


def client_keys(table: type[ClientConfig]) -> Iterator[tuple[str, str, str, str]]:
    common = {one.name for one in fields(ClientConfig)} if table is not ClientConfig else set()
    for one in fields(table):
        if one.name in common:
            continue
        key, rules = dotted(one.name), one.metadata
        words = rules.get("choices") or [word for word in rules.get("values") or () if word != "-1"]
        value = "all" if one.name == "acks" else one.default
        values = default(key, value), allowed(key, words, rules.get("minimum"), None)
        yield f"`{key}`", *values, rules["documentation"]


def configuration() -> str:
    titles = ("setting", "default", "allowed", "meaning")
    return f"""\
# Configuration

{NOTE}

Settings have Kafka's names where the meaning is the same. An unknown setting causes an error, which suggests the most similar known name.

- [Nodes](#nodes): [settings of one listener](#settings-of-one-listener)
- [Topics](#topics)
- [Clients](#clients): [all](#all-clients), [producers](#producers), [consumers](#consumers)

## Nodes

A node reads its settings from these sources, in order of precedence:

1. the command line: `-X KEY=VALUE`, or an option of [`millstream serve`](command-line-reference.md#millstream-serve)
2. the environment: `node.id` is `MILLSTREAM_NODE__ID` or `MILLSTREAM_NODE_ID`
3. the file named by `--config`: TOML, or a Java properties file if its name ends in `.properties`
4. the default

`millstream config show --effective` shows the effective value and the source of each setting. A change takes effect when the node
restarts.

An unknown environment variable that starts with `MILLSTREAM_` causes an error if it contains `__` or looks like a misspelled setting.
Otherwise the node ignores it and logs a warning.

As in Java, a backslash at the end of a line in a `.properties` file continues the line, `#` or `!` starts a comment, and quotes are
part of the value.

{table(titles, node_keys())}
### Settings of one listener

These settings override the node's setting of the same name for one [listener](listeners.md). `NAME` is the listener's name in lower case. In the
environment, `listener.name.external.tls.client.auth` is `MILLSTREAM_LISTENER__NAME__EXTERNAL__TLS__CLIENT__AUTH`.

{table(("setting", "meaning"), listener_keys())}
## Topics

If a topic does not set a value, the corresponding node setting applies, such as `log.retention.ms` for `retention.ms`. If neither is
set, the default below applies. Changes to a topic's settings take effect immediately.

```console
$ millstream topic create payments -p 3 -c retention.ms=3600000
payments created: 3 partitions
$ millstream topic alter-config payments -s retention.ms=7200000
payments: retention.ms changed
```

{table(titles, topic_keys())}
## Clients

In Python, pass a setting as a keyword argument (`linger_ms=5`), or under its dotted name to `from_config`. On the command line, use
`-X KEY=VALUE` or a file (`--config` or `MILLSTREAM_CONFIG`). See also [clients](clients.md#configuration).

### All clients

{table(titles, client_keys(ClientConfig))}
### Producers

{table(titles, client_keys(CLIENTS["producer"]))}
### Consumers

{table(titles, client_keys(CLIENTS["consumer"]))}"""


# -- metrics ---------------------------------------------------------------------------------------
@dataclass
class Family:
    """A metric, as the nodes of a cluster report it."""

    kind: str
    text: str
    labels: dict[str, None]
    roles: set[str]


def serve_everything(folder: Path) -> Iterator[tuple[str, str]]:
    """Yield the role and the metrics of each node of a small cluster, after a workload that makes
    every metric appear."""
    authority = Authority(folder / "authority")
    ids = "reference"
    tls = {node_id: authority.node(ids, node_id) for node_id in (1, 2, 3)}
    settings = {"offsets.topic.num.partitions": 1, "metadata.version.max": 1}
    with LocalCluster.create(
        folder / "cluster",
        metadata=1,
        brokers=1,
        coordinators=1,
        cluster_id=ids,
        config=settings,
        node_configs=tls,
    ) as cluster:
        cluster.start()
        client = {**authority.client(), "bootstrap.servers": cluster.bootstrap_servers}
        reading = {**client, "group.id": "readers", "auto.offset.reset": "earliest"}
        with Admin.from_config(client) as admin:
            admin.create_topics([NewTopic("logs", 1)])
            partition = millstream.TopicPartition("logs", 0)
            try:
                admin.delete_records({partition: 1 << 40})
            except MillstreamError:
                pass  # counted
        with Producer.from_config(client) as producer:
            producer.send_and_wait("logs", b"line")
        for node in cluster.plan.nodes:
            call_as_a_node(node.address, client)
        call_as_a_kafka_client(cluster.kafka_bootstrap, client)
        with Consumer.from_config(reading, "logs") as consumer:
            consumer.getone()
            consumer.commit()
            [coordinator] = [node for node in cluster.plan.nodes if node.role == "coordinator"]
            wait_until(
                lambda: "group_lag_seconds{" in scrape(coordinator.admin_port), "the group's lag"
            )
            for node in cluster.plan.nodes:
                yield node.role, scrape(node.admin_port)
    yield hold_a_transaction(folder)


def hold_a_transaction(folder: Path) -> tuple[str, str]:
    """Return the role and the metrics of a broker with an open transaction. The other cluster stays
    at an old metadata version, so it has no transactions."""
    settings = {"offsets.topic.num.partitions": 1}
    with LocalCluster.create(
        folder / "transactions", metadata=1, brokers=1, coordinators=1, config=settings
    ) as cluster:
        cluster.start()
        servers = cluster.bootstrap_servers
        with Admin(bootstrap_servers=servers) as admin:
            admin.create_topics([NewTopic("logs", 1)])
        with (
            Producer(bootstrap_servers=servers, transactional_id="reference") as producer,
            producer.transaction(),
        ):
            producer.send_and_wait("logs", b"line")
            return "broker", scrape(cluster.node("broker-1").admin_port)


def call_as_a_node(address: str, client: dict[str, str]) -> None:
    """Call an internal RPC with a client certificate, so that a rejected request is counted."""
    read = [
        Path(client[f"ssl.{name}.location"]).read_bytes() for name in ("ca", "key", "certificate")
    ]
    credentials = grpc.ssl_channel_credentials(*read)
    with grpc.secure_channel(address, credentials) as channel:
        call = channel.unary_unary("/millstream_server.v1.ControllerService/Execute")
        try:
            call(b"", timeout=10)
        except grpc.RpcError:
            pass


def call_as_a_kafka_client(address: str, client: dict[str, str]) -> None:
    """Send a request to the Kafka port, so that a Kafka request is counted."""
    tls = ssl.create_default_context(cafile=client["ssl.ca.location"])
    tls.load_cert_chain(client["ssl.certificate.location"], client["ssl.key.location"])
    with KafkaAdmin(address, tls=tls) as admin:
        admin.topic("logs")


def unit(name: str, family: Family) -> str:
    if name.endswith("_info"):
        return "always 1"
    if family.text.startswith("1 "):
        return "0 or 1"
    return next((unit for ending, unit in UNITS if ending in name), "number")


def metrics() -> str:
    found: dict[str, Family] = {}
    with tempfile.TemporaryDirectory() as folder:
        for role, text in serve_everything(Path(folder)):
            for family in text_string_to_metric_families(text):
                if family.name.endswith("_created"):
                    continue
                name = family.name + ("_total" if family.type == "counter" else "")
                one = found.setdefault(name, Family(family.type, family.documentation, {}, set()))
                one.roles.add(role)
                for sample in family.samples:
                    one.labels |= dict.fromkeys(sample.labels.keys() - {"le"})
    sections = []
    chosen = {"Every node": set(ROLES), **{title: {role} for role, title in ROLES.items()}}
    chosen["Brokers and coordinators with a Kafka port"] = {"broker", "coordinator"}
    unlisted = [name for name, one in found.items() if one.roles not in chosen.values()]
    assert not unlisted, f"no section has {unlisted}"
    for title, roles in chosen.items():
        rows = [
            (
                f"`{name}`",
                one.kind,
                unit(name, one),
                ", ".join(f"`{label}`" for label in sorted(one.labels)),
                one.text,
            )
            for name, one in sorted(found.items())
            if one.roles == roles
        ]
        columns = ("metric", "type", "unit", "labels", "meaning")
        sections.append(f"## {title}\n\n{table(columns, rows)}")
    return f"""\
# Metrics

{NOTE}

Every node serves Prometheus metrics at `/metrics` on its admin port. Histograms have the series `_bucket`, `_sum` and
`_count`. See also the [scrape configuration and alerts](deploy.md#monitoring), and the [Grafana dashboards](dashboards.md).

A broker reports metrics for each partition unless `metrics.level` is `topic` or `cluster`. A broker that is down reports nothing, so
the active controller reports the cluster-wide counts, such as the number of under-replicated partitions.

The consumer group metrics include groups that use Kafka's classic protocol. For these groups, the state `assigning` corresponds to
PreparingRebalance, and `reconciling` to CompletingRebalance. In the Raft metrics, the label `group` names the Raft group, not a
consumer group.

{chr(10).join(sections)}"""


# -- command line ----------------------------------------------------------------------------------
def leaf_commands(group: Any, path: str) -> Iterator[tuple[str, Any]]:
    """Yield each command that has no subcommands, with its full name."""
    for name, command in command_help.subcommands(group).items():
        if command_help.subcommands(command):
            yield from leaf_commands(command, f"{path} {name}")
        else:
            yield f"{path} {name}", command


def parameter_table(entries: Iterable[command_help.Entry], title: str = "option") -> str:
    return table((title, "meaning"), ((f"`{term}`", text) for term, text in entries))


def command_section(path: str, command: Any) -> str:
    blocks = [f"## {path}\n", f"```text\n{command_help.usage(command, path)}\n```\n"]
    blocks += (
        f"```text\n{textwrap.dedent(text)}\n```\n" if text.startswith(" ") else f"{text}\n"
        for text in command_help.paragraphs(command)
    )
    sections = command_help.sections(command)
    if entries := [*sections.get("Arguments", ()), *sections.get("Options", ())]:
        title = "argument or option" if "Arguments" in sections else "option"
        blocks.append(parameter_table(entries, title))
    return "\n".join(blocks)


def command_line() -> str:
    commands = dict(leaf_commands(typer.main.get_command(app), PROGRAM))
    index = (
        (
            f"[`{path.removeprefix(f'{PROGRAM} ')}`](#{path.replace(' ', '-')})",
            command_help.paragraphs(command)[0],
        )
        for path, command in commands.items()
    )
    *local, last_local = (
        f"`{path.removeprefix(f'{PROGRAM} ')}`"
        for path, command in commands.items()
        if CONNECTION_SECTION not in command_help.sections(command)
    )
    common = command_help.sections(commands[f"{PROGRAM} health"])
    return f"""\
# Command-line reference

{NOTE}

This page lists every command with the text of its `--help`. For an introduction and the exit codes, see
[The command line](command-line.md).

{table(("command", "purpose"), index)}
## Common options

Every command accepts these options:

{parameter_table(common[GENERAL_SECTION])}
Every command except {", ".join(local)} and {last_local} connects to a cluster, and also accepts these options:

{parameter_table(common[CONNECTION_SECTION])}
{chr(10).join(command_section(path, command) for path, command in commands.items())}"""


# -- errors of the SDK -----------------------------------------------------------------------------
def errors() -> str:
    rows = []
    for name in sorted(millstream._errors.__all__):
        one = getattr(millstream, name)
        if "code" not in vars(one) or one is MillstreamError:
            continue
        retriable = "yes" if one.retriable else "no"
        if one.refresh_metadata:
            retriable = "yes, after a metadata refresh"
        if one.fatal:
            retriable = "no, fatal"
        meaning = " ".join((one.__doc__ or "").partition("\n\n")[0].split())
        rows.append((f"`{name}`", retriable, "yes" if one.indeterminate else "no", meaning))
    return table(("error", "retriable", "indeterminate", "meaning"), rows)


# -- options of the clients ------------------------------------------------------------------------
OPTIONS = DOCS.parent / "client_sdk/python/millstream/_client/options.py"


def option_type(one: Any) -> str:
    if one.name == "bootstrap_servers":
        return "str | Sequence[str]"
    if one.name == "acks":
        return "int | str"
    if one.name == "token_callback":
        return "Callable[[], Any] | None"
    if one.name == "token_file":
        return "str | PathLike[str] | None"
    if one.metadata.get("credential"):
        return "str | None"
    if one.metadata["callable"]:
        return "Callable[[Any], Any] | None"
    kind = bool if one.default is None else type(one.default)
    return f"{kind.__name__} | None" if one.default is None else kind.__name__


def options() -> str:
    """Return the module that declares the clients' keyword arguments for type checkers."""
    classes = []
    for name, table in (("", ClientConfig), *((k.title(), t) for k, t in CLIENTS.items())):
        common = {one.name for one in fields(ClientConfig)} if name else set()
        own = {one.name: option_type(one) for one in fields(table) if one.name not in common}
        own |= {other: own[key] for other, key in SYNONYMS.items() if key in own}
        lines = "".join(f"    {key}: {kind}\n" for key, kind in own.items())
        of = f"``{name}`` and ``Async{name}``" if name else "every client"
        base = "ClientOptions" if name else "TypedDict"
        classes.append(
            f'''class {name or "Client"}Options({base}, total=False):
    """Keywords of {of}; see ``{table.__name__}``."""
{chr(10) + lines if lines else ""}'''
        )
    return '''"""The keywords of the clients, for editors and type checkers. Written by ``make generate``."""

from collections.abc import Callable, Sequence
from os import PathLike
from typing import Any, TypedDict


''' + "\n\n".join(classes)


MARKS = ("<!-- errors: written by `make generate NAME=reference` -->\n", "<!-- end of errors -->\n")


def with_errors(page: str) -> str:
    """Return the Python page with an up-to-date table of errors."""
    before, rest = page.split(MARKS[0])
    return f"{before}{MARKS[0]}\n{errors()}\n{MARKS[1]}{rest.split(MARKS[1])[1]}"


def pages() -> dict[Path, str]:
    """Return the expected content of each generated file."""
    clients = DOCS / "clients.md"
    return {
        DOCS / "configuration.md": configuration(),
        DOCS / "metrics.md": metrics(),
        DOCS / "command-line-reference.md": command_line(),
        clients: with_errors(clients.read_text(encoding="utf-8")),
        OPTIONS: options(),
    }


if __name__ == "__main__":
    for path, text in pages().items():
        path.write_text(text, encoding="utf-8")
