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
_SECRET, _MASKED = b"pin=1234", b"pin=MASKED-0.6-mask"


def store_unconfirmed(address: str) -> None:
    """Store the policies. The node at this address must run release 0.6.0."""
    with Admin(bootstrap_servers=address) as admin:
        admin.create_topics([NewTopic(_TOPIC, 1, configs={"retention.ms": "-1"})])
        admin.apply_policies(UNCONFIRMED_POLICIES)


def store_beside_unconfirmed(address: str) -> int:
    """Send a typed record that only a confirmed policy would drop, and return its schema's id."""
    with Admin(bootstrap_servers=address) as admin:
        schema_id = admin.register_schema(f"{_TOPIC}-value", _SCHEMA).version.id
    _send(address, [b'{"status": "test"}', prefix(schema_id) + _AVRO_TEST])
    return schema_id


def check_unconfirmed(address: str, schema_id: int) -> None:
    """Check that the drops and the sample keep every line, and that the mask applies. Then confirm
    them, and check that they all apply."""
    typed = prefix(schema_id) + _AVRO_TEST
    expected = [typed]  # Release 0.7.0 has dropped the other record.
    assert _stored_after_sending(address, []) == expected
    removed = [typed, b'{"status": "test"}', b'{"duration_ms": 90000}', b"cache warmed"]
    sampled = [b"service=cart request_id=r%d" % number for number in range(40)]
    expected += [*removed, *sampled, _MASKED]
    assert _stored_after_sending(address, [*removed, *sampled, _SECRET]) == expected
    with Admin(bootstrap_servers=address) as admin:
        findings = admin.describe_health().findings
        paused, masks = (each.text for each in findings if each.code == "POLICIES_UNCONFIRMED")
        assert "4 drops or samples keep every line" in paused
        assert "1 mask ignores" in masks
        admin.apply_policies(UNCONFIRMED_POLICIES, confirm=True)
        assert not any(info.unconfirmed for info in admin.list_policies())
    *kept, last = _stored_after_sending(address, [*removed, *sampled, _SECRET])[len(expected) :]
    assert last == _MASKED
    assert set() < set(kept) < set(sampled)


def _stored_after_sending(address: str, values: list[bytes]) -> list[bytes]:
    _send(address, values)
    return list(committed_values(_TOPIC, bootstrap_servers=address).values())


def _send(address: str, values: list[bytes]) -> None:
    with Producer(bootstrap_servers=address) as producer:
        for value in values:
            producer.send(_TOPIC, value)
