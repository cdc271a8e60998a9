"""A client of Loki's push API. An entry is ``(time_ns, line)`` or ``(time_ns, line, metadata)``."""

import json
from contextlib import closing
from http.client import HTTPConnection

from google.protobuf.timestamp_pb2 import Timestamp

from millstream.record import compression
from millstream_server.logs.ingestion.otlp.json_to_wire import delimited
from tests.waiting import LIMIT_S

PROTOBUF = {"Content-Type": "application/x-protobuf"}


def as_json(*streams):
    """Encode pairs of labels and entries."""
    encoded = [
        {"stream": labels, "values": [[str(time), *rest] for time, *rest in entries]}
        for labels, entries in streams
    ]
    return json.dumps({"streams": encoded}).encode()


def as_protobuf(*streams):
    """Like ``as_json``. Labels may also be their text, and lines may be bytes."""
    return compression.compress(compression.SNAPPY, b"".join(_stream(*one) for one in streams))


def _stream(labels, entries):
    if isinstance(labels, dict):
        labels = "{" + ", ".join(f"{name}={json.dumps(one)}" for name, one in labels.items()) + "}"
    return _field(1, _field(1, labels) + b"".join(_entry(*entry) for entry in entries))


def _entry(time_ns, line, metadata=()):
    time = Timestamp(seconds=time_ns // 10**9, nanos=time_ns % 10**9).SerializeToString()
    pairs = (_field(3, _field(1, name) + _field(2, one)) for name, one in dict(metadata).items())
    return _field(2, _field(1, time) + _field(2, line) + b"".join(pairs))


def _field(number, value):
    return bytes(delimited(number, value.encode() if isinstance(value, str) else value))


def as_otlp(resource, *records, scope=None):
    """Encode an OTLP export in JSON. Bodies and attributes are plain values."""
    encoded = [
        record
        | {"body": _any_value(record.get("body")), "attributes": _pairs(record.get("attributes"))}
        for record in records
    ]
    scope = scope or {}
    scope = scope | {"attributes": _pairs(scope.get("attributes"))}
    scopes = [{"scope": scope, "logRecords": encoded}]
    logs = {"resource": {"attributes": _pairs(resource)}, "scopeLogs": scopes}
    return json.dumps({"resourceLogs": [logs]}).encode()


def _pairs(values):
    return [{"key": key, "value": _any_value(one)} for key, one in (values or {}).items()]


def _any_value(value):
    if isinstance(value, dict):
        return {"kvlistValue": {"values": _pairs(value)}}
    if isinstance(value, list):
        return {"arrayValue": {"values": list(map(_any_value, value))}}
    kinds = {str: "stringValue", int: "intValue", float: "doubleValue", bool: "boolValue"}
    return {} if value is None else {kinds[type(value)]: value}


def push(address, body, headers=None, path="/loki/api/v1/push"):
    """Return the status and the text of the response. The default content type is JSON."""
    with closing(HTTPConnection(address, timeout=LIMIT_S)) as connection:
        headers = {"Content-Type": "application/json", **(headers or {})}
        connection.request("POST", path, body, headers)
        response = connection.getresponse()
        return response.status, response.read().decode(errors="replace")
