"""Kafka's admin requests written as plain dicts, sent as kio's objects."""

import dataclasses
import datetime
import importlib

from tests.fakes.kafka_client import KafkaClient
from tests.kafka.schemas import NEWEST_VERSIONS, fields_of

TOPIC, BROKER = 2, 4
_EMPTY = {"string": "", "bool": False, "uuid": None, "timedelta_i32": datetime.timedelta(0)}


def request_type(api, version):
    module = importlib.import_module(f"kio.schema.{api}.v{version}.request")
    return getattr(module, f"{api.title().replace('_', '')}Request")


def _built(structure, given):
    """Fields that are left out get their default, or else are null, empty or zero."""
    required = {
        one.name for one in dataclasses.fields(structure) if one.default is dataclasses.MISSING
    }
    values = dict(given)
    for field in fields_of(structure):
        name = field.kio_name
        if field.kind is None and values.get(name):
            values[name] = tuple(_built(field.structure, one) for one in values[name])
        elif name in required and name not in values:
            empty = () if field.array else _EMPTY.get(field.kind, 0)
            values[name] = None if field.nullable else empty
    return structure(**values)


class KafkaAdmin(KafkaClient):
    def ask(self, api, version=None, **fields):
        version = NEWEST_VERSIONS[api] if version is None else version
        return self.call(_built(request_type(api, version), fields))

    def create(self, name, *, on=(), configs=None, validate_only=False, **fields):
        """Create a topic. ``on`` lists the replicas of each partition."""
        topic = {
            "name": name,
            "num_partitions": -1,
            "replication_factor": -1,
            "assignments": [{"partition_index": n, "broker_ids": ids} for n, ids in enumerate(on)],
            "configs": [{"name": key, "value": value} for key, value in (configs or {}).items()],
            **fields,
        }
        return self.ask("create_topics", topics=[topic], validate_only=validate_only).topics[0]

    def topic(self, name, *, create=False):
        asked = [{"name": name}]
        return self.ask("metadata", topics=asked, allow_auto_topic_creation=create).topics[0]

    def replicas(self, name):
        return [one.replica_nodes for one in self.topic(name).partitions]

    def configs(self, name, kind=TOPIC, **fields):
        resource = {"resource_type": kind, "resource_name": name}
        (result,) = self.ask("describe_configs", resources=[resource], **fields).results
        assert not result.error_code, result
        return {one.name: one for one in result.configs}

    def own_configs(self, name):
        """Return the settings that are set on the topic itself."""
        return {key: one.value for key, one in self.configs(name).items() if one.config_source == 1}
