"""Builds kio's requests from a few fields, and finds the error codes in its responses."""

import dataclasses
import datetime
import importlib
import time
import typing
from types import SimpleNamespace

from kio.schema.errors import ErrorCode

from tests.fakes.kafka_batches import kafka_batch
from tests.fakes.kafka_messages import MODULES


def built(schema, values):
    """Build one of kio's structures. Required fields that are not given are zero or null."""
    fields = {}
    for field in dataclasses.fields(schema):
        options = typing.get_args(field.type)
        if field.name in values:
            value = values[field.name]
            if isinstance(value, list):
                inner = typing.get_args(options[0])[0] if type(None) in options else options[0]
                value = tuple(built(inner, v) if isinstance(v, dict) else v for v in value)
            fields[field.name] = value
        elif field.default is not dataclasses.MISSING:
            continue
        elif type(None) in options:
            fields[field.name] = None
        elif typing.get_origin(field.type) is tuple:
            fields[field.name] = ()
        else:
            zeros = {"string": "", "bytes": b"", "bool": False}
            zeros["timedelta_i32"] = zeros["timedelta_i64"] = datetime.timedelta(seconds=5)
            fields[field.name] = zeros.get(field.metadata["kafka_type"], 0)
    return schema(**fields)


def request(name, version, values):
    module = importlib.import_module(f"kio.schema.{name}.v{version}.request")
    return built(getattr(module, f"{MODULES[name].API.name}Request"), values)


def codes(value):
    """All error codes in a response."""
    if isinstance(value, ErrorCode):
        return {int(value)}
    if dataclasses.is_dataclass(value):
        value = tuple(getattr(value, field.name) for field in dataclasses.fields(value))
    return set().union(*map(codes, value)) if isinstance(value, tuple) else set()


def end_offset(client, topic):
    asked = {"topics": [{"name": topic, "partitions": [{"timestamp": -1}]}]}
    return client.call(request("list_offsets", 1, asked)).topics[0].partitions[0].offset


def produce(acks, *topics, **fields):
    record = SimpleNamespace(time_ms=int(1000 * time.time()), key=None, value=b"v", headers=())
    records = kafka_batch([record], **fields)
    data = [{"name": one, "partition_data": [{"records": records}]} for one in topics]
    return request("produce", 9, {"acks": acks, "topic_data": data})
