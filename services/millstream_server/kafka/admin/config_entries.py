"""The configuration of topics, share groups and nodes in Kafka's terms. This module does no I/O."""

from collections.abc import Iterable, Mapping
from enum import IntEnum
from functools import partial

from msgspec.structs import replace

from millstream.v1.queue_service_pb2 import QueueSetting
from millstream_metadata.decisions.topics import default_factor
from millstream_metadata.image import Image
from millstream_metadata.topics import topic_config
from millstream_metadata.topics.config_key import ConfigKey
from millstream_metadata.topics.inert_configs import INERT_KEYS
from millstream_metadata.topics.stored_configs import KEY_HASH, TIERED, as_set
from millstream_metadata.topics.tiering import UNTIERED_DEFAULTS
from millstream_server.cluster.config import ClusterConfig, NodeSetting
from millstream_server.kafka.protocol.messages.describe_configs import (
    DescribeConfigsResourceResult as Entry,
)
from millstream_server.kafka.protocol.messages.describe_configs import (
    DescribeConfigsSynonym as Synonym,
)
from millstream_server.runtime.network.addresses import join_address
from millstream_server.runtime.rpc.listener_policy import ListenerPolicy


class _Source(IntEnum):
    TOPIC = 1
    NODE = 4
    DEFAULT = 5
    GROUP = 8


class _Type(IntEnum):
    BOOLEAN = 1
    STRING = 2
    LONG = 5
    DOUBLE = 6
    LIST = 7


_INERT_DEFAULTS = {key.name: key.default for key in INERT_KEYS} | UNTIERED_DEFAULTS
# Kafka 4 has removed these, so they are described only where they are set.
_REMOVED = frozenset(
    {
        "message.downconversion.enable",
        "message.format.version",
        "message.timestamp.difference.max.ms",
    }
)
_TYPES = {bool: _Type.BOOLEAN, int: _Type.LONG, str: _Type.STRING}
# Kafka's broker settings that programs read to learn the default of a topic setting.
_DEFAULTS_OF = {
    "compression.type": "compression.type",
    "log.cleanup.policy": "cleanup.policy",
    "log.message.timestamp.type": "message.timestamp.type",
    "min.insync.replicas": "min.insync.replicas",
}


def topic_entries(
    configs: Mapping[str, str], defaults: Mapping[str, str], factor: int, *, is_log_topic: bool
) -> list[Entry]:
    """Return all settings of a topic with these ``configs`` and this replication factor, by
    name."""
    effective = partial(
        topic_config.effective, replication_factor=factor, is_log_topic=is_log_topic
    )
    # A tiered topic has other defaults, and every topic keeps its own hash after a reset.
    mark = {name: configs[name] for name in (TIERED, KEY_HASH) if name in configs}
    built_in, of_cluster, of_topic = (
        _INERT_DEFAULTS | effective(own, shared)
        for own, shared in ((mark, {}), (mark, defaults), (configs, defaults))
    )
    entries = []
    chosen = as_set(configs)
    for name, value in of_topic.items():
        if name in _REMOVED and name not in chosen:
            continue
        # The first source applies. Tools show every value that is not a default as an override.
        values = []
        if name in chosen:
            values.append(Synonym(name=name, value=value, source=_Source.TOPIC))
        if of_cluster[name] != built_in[name]:
            values.append(Synonym(name=name, value=of_cluster[name], source=_Source.NODE))
        values.append(Synonym(name=name, value=built_in[name], source=_Source.DEFAULT))
        key = topic_config.TOPIC_CONFIG_KEYS[name]
        entries.append(
            Entry(
                name=name,
                value=value,
                config_source=values[0].source,
                synonyms=values,
                config_type=_type_of(key),
                documentation=key.documentation,
            )
        )
    return sorted(entries, key=lambda entry: entry.name)


def group_entries(settings: Iterable[QueueSetting]) -> list[Entry]:
    """Return the settings of a share group."""
    entries = []
    for setting in settings:
        name, value = setting.name, setting.value
        source = _Source.DEFAULT if setting.is_default else _Source.GROUP
        kind = _Type.BOOLEAN if value in ("true", "false") else _Type.STRING
        entries.append(
            Entry(
                name=name,
                value=value,
                config_source=source,
                synonyms=[Synonym(name=name, value=value, source=source)],
                config_type=_Type.LONG if value.isdigit() else kind,
            )
        )
    return entries


def node_entries(
    config: ClusterConfig, image: Image, listener: ListenerPolicy, retention: Mapping[str, int]
) -> list[Entry]:
    """Return the settings of this node, by name, for the clients of a listener. ``retention``
    has the values that apply in place of the configured ones."""
    settings = dict(config.node_settings)
    for name, value in retention.items():
        if value != settings[name].value:
            settings[name] = replace(settings[name], value=value, is_default=False)
    if listener.name:  # these have the addresses of other listeners
        del settings["kafka.listener"], settings["kafka.advertised.listener"]
    # Kafka's tools would take Millstream's 0, which means "depends on the number of brokers",
    # literally.
    for name in ("default.replication.factor", "offsets.topic.replication.factor"):
        factor = default_factor(image, int(settings[name].value))
        settings[name] = replace(settings[name], value=factor)
    factor = int(settings["default.replication.factor"].value)
    of_topics = topic_config.effective({}, config.topic_configs, replication_factor=factor)
    for name, key in _DEFAULTS_OF.items():
        settings[name] = NodeSetting(of_topics[key], True, f"Default for {key} of topics.")
    node = image.node(int(settings["node.id"].value))
    if node is not None and (found := node.listener(listener.name)).kafka_port:
        name = listener.name or ("SSL" if listener.has_tls else "PLAINTEXT")
        address = f"{name}://{join_address(found.kafka_host, found.kafka_port)}"
        settings["advertised.listeners"] = NodeSetting(address, False, "For Kafka clients.")
    settings["broker.id"] = settings["node.id"]
    settings["delete.topic.enable"] = NodeSetting(True, True, "Topics can be deleted.")
    return [_read_only(name, settings[name]) for name in sorted(settings)]


def _read_only(name: str, setting: NodeSetting) -> Entry:
    value = str(setting.value).lower() if isinstance(setting.value, bool) else str(setting.value)
    source = _Source.DEFAULT if setting.is_default else _Source.NODE
    return Entry(
        name=name,
        value=value,
        read_only=True,
        config_source=source,
        synonyms=[Synonym(name=name, value=value, source=source)],
        config_type=_TYPES.get(type(setting.value), _Type.STRING),
        documentation=setting.documentation,
    )


def _type_of(key: ConfigKey) -> _Type:
    if key.is_flag:
        return _Type.BOOLEAN
    if key.minimum is None and not key.is_part:
        return _Type.LIST if key.several else _Type.STRING
    return _Type.DOUBLE if key.is_part else _Type.LONG
