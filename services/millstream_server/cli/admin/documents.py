"""Converts results of the SDK to documents: plain values with the JSON names of the protos."""

import base64
import dataclasses
from collections.abc import Mapping
from decimal import Decimal
from enum import Enum
from typing import Any

from millstream_server.runtime.text.json_numbers import json_number


def document(value: Any) -> Any:
    """Convert a value to numbers, text, lists and dictionaries, with names in camelCase, bytes in
    base64, decimals as text, and enum values by name."""
    if isinstance(value, Enum):
        return value.name
    if value is None or isinstance(value, (bool, int, str)):
        return value
    if isinstance(value, float):
        return json_number(value)
    if isinstance(value, Decimal):
        return format(value, "f")
    if isinstance(value, bytes):
        return base64.b64encode(value).decode()
    if dataclasses.is_dataclass(value):
        fields = {field.name: getattr(value, field.name) for field in dataclasses.fields(value)}
        return {camel(name): document(item) for name, item in fields.items()}
    if isinstance(value, tuple) and hasattr(value, "_fields"):
        return {camel(name): document(getattr(value, name)) for name in value._fields}
    if isinstance(value, Mapping):
        return {str(document(key)): document(item) for key, item in value.items()}
    if isinstance(value, (set, frozenset)):
        return sorted(document(item) for item in value)
    return [document(item) for item in value]


def camel(name: str) -> str:
    """Convert a name such as ``log_start_offset`` to ``logStartOffset``."""
    first, *others = name.split("_")
    return first + "".join(other.capitalize() for other in others)


def target_ids(partition: Mapping[str, Any]) -> tuple[int, ...]:
    """Return the replicas that a partition has once its reassignment, if any, is complete."""
    leaving = partition["removingReplicaIds"]
    return tuple(replica_id for replica_id in partition["replicaIds"] if replica_id not in leaving)
