"""Stores policies with release 0.6.0, which a later release keeps unconfirmed.

There is one for each reason: a schema, the two corrected derived fields, and short trace IDs.
"""

from millstream import Admin, NewTopic, Policy, Producer, Schema
from millstream.record.schema_ids import prefix
from tests.cluster.restored import committed_values

_TOPIC = "earlier"
UNCONFIRMED_POLICIES = [
    Policy("0.6-drop", _TOPIC, where="status=test", drop=True),
    Policy("0.6-duration", _TOPIC, where="@duration_ms>60000", drop=True),
    Policy("0.6-mask", _TOPIC, mask_fields="pin"),
    Policy("0.6-pattern", _TOPIC, where='@pattern="cache warmed"', drop=True),
    Policy("0.6-sample", _TOPIC, where="service=cart", sample=0.5),
]
_SCHEMA = Schema(
    '{"type": "record", "name": "Run", "fields": [{"name": "status", "type": "string"}]}'
)
_AVRO_TEST = b"\x08test"


def store_unconfirmed(address: str) -> None:
    """Store the policies. The node at this address must run release 0.6.0."""
    with Admin(bootstrap_servers=address) as admin:
        admin.create_topics([NewTopic(_TOPIC, 1, configs={"retention.ms": "-1"})])
        admin.apply_policies(UNCONFIRMED_POLICIES)


def store_beside_unconfirmed(address: str) -> int:
    """Send a typed record that only a confirmed policy would drop, and return its schema's id."""
    with Admin(bootstrap_servers=address) as admin:
        schema_id = admin.register_schema(f"{_TOPIC}-value", _SCHEMA).version.id
    _send(address, schema_id)
    return schema_id


def check_unconfirmed(address: str, schema_id: int) -> None:
    """Check that the drop removes lines as before, and still keeps the typed records."""
    _send(address, schema_id)
    kept = committed_values(_TOPIC, bootstrap_servers=address)
    assert kept == dict.fromkeys([(0, 1), (0, 3)], prefix(schema_id) + _AVRO_TEST)


def _send(address: str, schema_id: int) -> None:
    with Producer(bootstrap_servers=address) as producer:
        for value in (b'{"status": "test"}', prefix(schema_id) + _AVRO_TEST):
            producer.send_and_wait(_TOPIC, value)
