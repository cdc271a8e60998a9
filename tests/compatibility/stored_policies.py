"""Stores policies, a former definition, and plain and sealed batches with gaps."""

from dataclasses import replace

import grpc

from millstream import Admin, NewTopic, Policy, Producer
from millstream.v1.search_service_pb2 import SearchRequest
from millstream.v1.search_service_pb2_grpc import SearchServiceStub
from tests.cluster.restored import committed_values
from tests.compatibility.stored_unconfirmed import UNCONFIRMED_POLICIES, check_unconfirmed
from tests.sealing import wait_until_sealed
from tests.waiting import LIMIT_S

_SEALED, _PLAIN = _TOPICS = ("policed.sealed", "policed.plain")
_FORMER = Policy("former", "policed.*", where="obsolete", drop=True)
_POLICIES = [
    Policy("chatty", "policed.*", where="service=cart", sample=0.1),
    Policy("noise", "policed.*", where="noise", drop=True),
    Policy(
        "users", "policed.*", mask="email", mask_fields="pin", mask_regexes=r"id-\d+", hash=True
    ),
]
#: Metadata version 18 rewrites their conditions, so that they still ignore letter case.
REWRITTEN_POLICIES = ("chatty", "0.6-drop", "0.6-sample")
_SECRET = "ann@example.com"
# The sample removes the lines of this request.
_CHATTER = [b"service=cart request_id=r1"] * 3
# A producer's first batch and its last five never merge.
_BATCHES = [["kept", "obsolete"], ["noise", _SECRET], ["noise"], ["noise", "kept", "noise"]] * 4


def store_policies(address):
    """Return the replacement of the secret, which depends on the policy's key."""
    with Admin(bootstrap_servers=address) as admin:
        for topic, is_sealed in ((_SEALED, "true"), (_PLAIN, "false")):
            configs = {"retention.ms": "-1", "seal.enable": is_sealed}
            admin.create_topics([NewTopic(topic, 1, configs=configs)])
        admin.apply_policies([_FORMER, *_POLICIES])
        with Producer(bootstrap_servers=address, linger_ms=10_000) as producer:
            for topic in _TOPICS:
                for lines in _BATCHES:
                    for line in lines:
                        producer.send(topic, line)
                    producer.flush()
        admin.delete_policy(_FORMER.name)
        wait_until_sealed(address, _SEALED)
        return admin.hash_value("users", _SECRET)


def _unconfirmed_in(stored):
    """Return the names of the policies of a snapshot that await a confirmation."""
    if "unconfirmed_schema_id" in stored:
        return [policy.name for policy in UNCONFIRMED_POLICIES]
    if "policies_read_schemas" in stored:
        return []
    if "schemas" in stored:  # Each of them reads the records of these schemas differently.
        return ["chatty", "noise", "users"]
    # A sample of version 0.6.0 does not pad trace IDs, and a drop of 0.5.0 has the former fields.
    return ["chatty"] if "has_own_values" in stored else ["chatty", "noise"]


def check_policies(address, snapshot):
    """Check the definitions, the key and the records, and that the policies still apply."""
    replacement, unconfirmed = snapshot["policy_replacement"], _unconfirmed_in(snapshot)
    schema_id = snapshot.get("unconfirmed_schema_id")
    policies = [*UNCONFIRMED_POLICIES, *_POLICIES] if schema_id else _POLICIES
    if not snapshot.get("has_exact_case"):
        policies = [
            replace(one, where=f"case=<any> {one.where}") if one.name in REWRITTEN_POLICIES else one
            for one in policies
        ]
    stored = {"kept": b"kept", _SECRET: replacement.encode()}
    sent = [line for lines in _BATCHES for line in lines]
    kept = {(0, offset): stored[line] for offset, line in enumerate(sent) if line in stored}
    with Admin(bootstrap_servers=address) as admin:
        assert [info.policy for info in admin.list_policies()] == policies
        assert [info.name for info in admin.list_policies() if info.unconfirmed] == unconfirmed
        assert admin.hash_value("users", _SECRET) == replacement
    with Producer(bootstrap_servers=address) as producer:
        for topic in _TOPICS:
            for line in (_SECRET, "noise", *_CHATTER):
                producer.send(topic, line)
    kept[0, len(sent)] = replacement.encode()
    # An unconfirmed drop or sample keeps every line.
    if "noise" in unconfirmed:
        kept[0, len(sent) + 1] = b"noise"
    if "chatty" in unconfirmed:
        kept |= {(0, offset): line for offset, line in enumerate(_CHATTER, len(sent) + 2)}
    for topic in _TOPICS:
        assert committed_values(topic, bootstrap_servers=address) == kept
    with grpc.insecure_channel(address) as channel:
        responses = SearchServiceStub(channel).Search(
            SearchRequest(topics=_TOPICS), timeout=LIMIT_S
        )
        names = {one.name for response in responses for one in response.progress.removing_policies}
    assert names == {"chatty", "former", "noise"}
    if schema_id:
        check_unconfirmed(address, schema_id)
