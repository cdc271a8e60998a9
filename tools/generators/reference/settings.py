"""The page of settings, from the tables that validate them."""

import re
from collections.abc import Iterable, Iterator
from dataclasses import fields
from typing import Any

import annotated_types

from millstream._client.config import CLIENTS, ClientConfig, dotted
from millstream_metadata.topics.topic_config import (
    MIN_INSYNC_REPLICAS,
    SEAL_ENABLE,
    TOPIC_CONFIG_KEYS,
)
from millstream_server.node.config import NodeConfig
from millstream_server.node.config.listener_syntax import OVERRIDABLE
from tools.generators.reference.markdown import NOTE, readable, table

SIZES = re.compile("bytes|size|memory")


def number(key: str, value: float) -> str:
    """Format the value of a setting. A large size or duration is followed by a readable form."""
    unit = "bytes" if SIZES.search(key) else "ms" if key.endswith(".ms") else ""
    return f"{value} ({text})" if (text := readable(value, unit)) else str(value)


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


def node_settings() -> Iterator[tuple[str, str, str, str]]:
    for setting in NodeConfig.model_fields.values():
        key, low, high = str(setting.alias), None, None
        for rule in setting.metadata:
            low = rule.ge if isinstance(rule, annotated_types.Ge) else low
            high = rule.le if isinstance(rule, annotated_types.Le) else high
        kind = str(setting.annotation)
        words = re.findall(r"'([a-z_]+)'", kind) if "Literal" in kind else ()
        values = default(key, setting.default), allowed(key, words, low, high)
        yield f"`{key}`", *values, setting.description or ""


def listener_settings() -> Iterator[tuple[str, str]]:
    for setting, description in OVERRIDABLE.items():
        yield f"`listener.name.NAME.{setting}`", description


def topic_settings() -> Iterator[tuple[str, str, str, str]]:
    for setting in TOPIC_CONFIG_KEYS.values():
        high = setting.maximum if setting.maximum < 2**63 - 1 else None
        value = setting.default if setting.minimum is None else int(setting.default)
        shown = "no limit" if value == 2**63 - 1 else default(setting.name, value)
        if setting.name == MIN_INSYNC_REPLICAS:
            shown = "2 with three or more replicas, otherwise 1"
        elif setting.name == SEAL_ENABLE:
            shown = "`true` for log topics, otherwise `false`"
        words = ("true", "false") if setting.is_flag else setting.words
        limits = (
            "from 0 to 1"
            if setting.is_part
            else allowed(setting.name, words, setting.minimum, high)
        )
        yield f"`{setting.name}`", shown, limits, setting.documentation


def client_settings(table: type[ClientConfig]) -> Iterator[tuple[str, str, str, str]]:
    common = (
        {setting.name for setting in fields(ClientConfig)} if table is not ClientConfig else set()
    )
    for setting in fields(table):
        if setting.name in common:
            continue
        key, rules = dotted(setting.name), setting.metadata
        words = rules.get("choices") or [word for word in rules.get("values") or () if word != "-1"]
        value = "all" if setting.name == "acks" else setting.default
        values = default(key, value), allowed(key, words, rules.get("minimum"), None)
        yield f"`{key}`", *values, rules["documentation"]


def page() -> str:
    titles = ("setting", "default", "allowed", "meaning")
    return f"""\
# Settings

{NOTE}

Settings have Kafka's names where the meaning is the same. An unknown setting causes an error, which suggests the most similar known name.

A time or a size is a number in the setting's unit, or has a unit of its own:

| kind | examples | units |
|---|---|---|
| time | `30d`, `1h30m`, `PT1H` | `ms`, `s`, `m`, `h`, `d`, `w` |
| size | `50GB`, `1.5GiB` | `kB`, `MB`, `GB` and `TB` are powers of 1000. `KiB` to `TiB`, and `K` to `T`, are powers of 1024. |

Brokers store and report plain numbers. In TOML, quote the value: `log.retention.ms = "30d"`.

- [Nodes](#nodes): [settings of one listener](#settings-of-one-listener)
- [Topics](#topics)
- [Clients](#clients): [all](#all-clients), [producers](#producers), [consumers](#consumers)

## Nodes

A node reads its settings from these sources, in order of precedence:

1. the command line: `-X KEY=VALUE`, or an option of [`millstream serve`](commands.md#millstream-serve)
2. the environment: `node.id` is `MILLSTREAM_NODE__ID` or `MILLSTREAM_NODE_ID`
3. the file named by `--config`: TOML, or a Java properties file if its name ends in `.properties`
4. the default

`millstream config show --effective` shows the effective value and the source of each setting. A change takes effect when the node
restarts.

An unknown environment variable that starts with `MILLSTREAM_` causes an error if it contains `__` or looks like a misspelled setting.
Otherwise the node ignores it and logs a warning.

Files are UTF-8. As in Java, `#` or `!` at the start of a line in a `.properties` file starts a comment, and quotes are part of the value.
A backslash at the end of a line continues the line, and one before `:`, `=`, `#` or `!` is dropped. Unlike Java, Millstream keeps all other backslashes.

{table(titles, node_settings())}
### Settings of one listener

These settings override the node's setting of the same name for one [listener](../operating/networking.md). `NAME` is the listener's name in lower case. In the
environment, `listener.name.external.tls.client.auth` is `MILLSTREAM_LISTENER__NAME__EXTERNAL__TLS__CLIENT__AUTH`.

{table(("setting", "meaning"), listener_settings())}
## Topics

If a topic does not set a value, the corresponding node setting applies, such as `log.retention.ms` for `retention.ms`. If neither is
set, the default below applies. Changes to a topic's settings take effect immediately. Make them with
[`millstream topic alter-config`](commands.md#millstream-topic-alter-config).

{table(titles, topic_settings())}
## Clients

In Python, pass a setting as a keyword argument (`linger_ms=5`), or under its dotted name to `from_config`. On the command line, use
`-X KEY=VALUE` or a file (`--config` or `MILLSTREAM_CONFIG`). See also [the Python SDK](../programs/python.md#configuration).

### All clients

{table(titles, client_settings(ClientConfig))}
### Producers

{table(titles, client_settings(CLIENTS["producer"]))}
### Consumers

{table(titles, client_settings(CLIENTS["consumer"]))}"""
