"""Builds kio's requests from plain values, in old or in new versions of Kafka's protocol."""

import dataclasses
from datetime import timedelta
from functools import cache
from typing import Any

from tests.fakes.kafka_admin import request_type
from tests.kafka.schemas import NEWEST_VERSIONS, fields_of

# About the versions of Kafka 2.3: topics by name, no tagged fields, one group per request.
OLD_VERSIONS = NEWEST_VERSIONS | {
    "metadata": 8,
    "init_producer_id": 1,
    "produce": 7,
    "fetch": 11,
    "list_offsets": 4,
    "offset_for_leader_epoch": 3,
    "find_coordinator": 2,
    "join_group": 5,
    "sync_group": 3,
    "heartbeat": 3,
    "leave_group": 3,
    "offset_commit": 7,
    "offset_fetch": 5,
    "add_partitions_to_txn": 0,
    "end_txn": 0,
}


def build_request(api: str, version: int, values: dict[str, Any]) -> Any:
    """Values that the version has no field for are left out. Durations are in seconds."""
    return _build(request_type(api, version), values)


def _build(structure: type, values: dict[str, Any]) -> Any:
    given = {}
    for field, required in _fields(structure):
        if field.kio_name not in values and not required:
            continue
        value = values[field.kio_name]
        if field.structure is not None and value is not None:
            value = tuple(_build(field.structure, one) for one in value)
        elif field.kind == "timedelta_i32":
            value = timedelta(seconds=value)
        given[field.kio_name] = value
    return structure(**given)


@cache
def _fields(structure: type) -> list[tuple[Any, bool]]:
    required = [one.default is dataclasses.MISSING for one in dataclasses.fields(structure)]
    return list(zip(fields_of(structure), required, strict=True))
