"""Quiet senders with logins write to a topic that has a policy, through a broker that forwards."""

import json
import time
from contextlib import ExitStack, closing
from http.client import HTTPConnection
from itertools import count

import pytest

from millstream import Admin, Policy, search
from millstream.record import parse_header
from millstream_server.broker.produce import publish_handler
from tests.cluster.loki_pushes import as_json, as_otlp
from tests.security.secured import secured_cluster
from tests.waiting import LIMIT_S, wait_until

pytestmark = pytest.mark.slow

_PUSH, _EXPORT, _UPLOAD = "/loki/api/v1/push", "/v1/logs", "/v1/lines"
# The user, path and line of each connection's request, and its status.
SENDERS = [
    ("ann", _PUSH, "first", 204),
    ("eve", _PUSH, "denied", 403),
    ("bob", _PUSH, "apart", 204),
    ("ann", _PUSH, "noise", 204),
    ("ann", _PUSH, "second", 204),
    ("bob", _EXPORT, "third", 200),
    ("bob", _EXPORT, "fourth", 200),
    ("ann", _UPLOAD, "noise", 200),
    ("ann", _UPLOAD, "uploaded", 200),
]
KEPT = ["first", "apart", "second", "third", "fourth", "uploaded"]


def body_of(path, line):
    if path == _PUSH:
        return as_json(({"app": "shop"}, [(time.time_ns() | 1, line)]))
    return as_otlp({}, {"body": line}) if path == _EXPORT else line.encode()


def test_only_the_requests_of_one_user_share_a_forwarded_batch(tmp_path, monkeypatch):
    forwarded = []
    forward = publish_handler.forward_batches

    def watched(channel, topic_id, partition, batches, caller, timeout_s):
        forwarded.append((caller.principal, parse_header(batches[0]).record_count))
        return forward(channel, topic_id, partition, batches, caller, timeout_s)

    monkeypatch.setattr(publish_handler, "forward_batches", watched)
    config = {"ingestion.linger.ms": "1000", "otlp.logs.topic": "logs"}
    with secured_cluster(tmp_path, brokers=2, config=config) as secured, ExitStack() as stack:
        # The brokers have the ids 2 and 3.
        other = secured.addresses[3 - secured.create_topic("logs").partitions[0].leader_id]
        tokens = {user: secured.token(user, ("WRITE", "topic:logs")) for user in ("ann", "bob")}
        tokens["eve"] = secured.token("eve", ("WRITE", "topic:other"))
        client = {"bootstrap_servers": other, "token": secured.admin_token}
        with Admin(**client) as admin:
            admin.create_policy(Policy("quiet", "logs", where="noise", drop=True))
        connections = [
            stack.enter_context(closing(HTTPConnection(other, timeout=LIMIT_S))) for _ in SENDERS
        ]
        rounds = count(1)

        def shares_in_a_round():
            """The requests do not coincide, unless they wait for each other."""
            forwarded.clear()
            for connection, (user, path, line, _) in zip(connections, SENDERS, strict=True):
                headers = {"Authorization": f"Bearer {tokens[user]}"}
                headers["Content-Type"] = "application/json"
                connection.request("POST", path, body_of(path, line), headers)
                time.sleep(0.003)
            responses = [connection.getresponse() for connection in connections]
            assert [one.status for one in responses] == [status for *_, status in SENDERS]
            *_, noise, uploaded = [one.read() for one in responses]
            assert (json.loads(noise)["dropped"], "dropped" in json.loads(uploaded)) == (1, False)
            next(rounds)
            return sorted(forwarded) == [("ann", 1), ("ann", 1), ("ann", 3), ("bob", 1), ("bob", 2)]

        wait_until(shares_in_a_round, "shared batches", pause_s=0.5)
        round_count = next(rounds) - 1
        lines = [hit.value.decode() for hit in search("logs", **client)]
    assert len(lines) == len(KEPT) * round_count
    assert {sum(word in line for line in lines) for word in KEPT} == {round_count}
