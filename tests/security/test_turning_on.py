"""A cluster is secured with rolling restarts, while clients run."""

import secrets
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from dataclasses import replace
from threading import Event

import grpc
import pytest

from millstream import Admin, Consumer, NewTopic, UnauthenticatedError
from millstream.v1 import security_service_pb2 as pb
from millstream_server.local_cluster import LocalCluster, ReservedPorts
from millstream_server.local_cluster.plan import plan_cluster, port_count
from tests.cluster.rolling_restart import PARTITIONS, TOPIC, Load, restart
from tests.security.secured import Client, acl
from tests.waiting import wait_until

pytestmark = pytest.mark.full


@contextmanager
def traffic(servers, **credentials):
    """Run a producer and a group member. Neither may see an error, or miss a record."""
    load, received, stopping = Load(servers, 50, **credentials), set(), Event()

    def consume():
        options = {"group_id": "readers", "auto_offset_reset": "earliest", **credentials}
        with Consumer(bootstrap_servers=servers, **options) as consumer:
            consumer.subscribe([TOPIC])
            while not stopping.is_set():
                for records in consumer.getmany(timeout_ms=100).values():
                    received.update(int(record.value.split()[0]) for record in records)

    with ThreadPoolExecutor(1) as pool:
        consuming = pool.submit(consume)
        load.start()
        try:
            yield
            load.stop()
            wait_until(lambda: consuming.done() or load.acknowledged <= received, "all are read")
        finally:
            load.stop()
            stopping.set()
        consuming.result()
    assert load.failures == []
    assert len(load.acknowledged) > 50


def test_authorization_is_turned_on_without_a_failed_request(tmp_path):
    admin_token = secrets.token_hex()
    (tmp_path / "admin.token").write_text(admin_token)
    (tmp_path / "cluster.secret").write_text(secrets.token_hex())
    settings = {"cluster.secret.file": str(tmp_path / "cluster.secret")}

    def restart_all(cluster):
        for node in cluster.plan.nodes:
            node.config_path.write_text(replace(node, config={**node.config, **settings}).toml())
            restart(cluster, node, keep_disk=True)

    with ReservedPorts() as ports:
        plan = plan_cluster(
            tmp_path / "cluster",
            ports.take_all([0] * port_count(1, 3, 1)),
            cluster_id="secured",
            metadata=1,
            brokers=3,
            coordinators=1,
        )
        with LocalCluster(plan) as cluster:
            cluster.start()
            servers = cluster.bootstrap_servers
            with Admin(bootstrap_servers=servers) as admin:
                admin.create_topics([NewTopic(TOPIC, partitions=PARTITIONS)])
                with traffic(servers):
                    restart_all(cluster)
                token = admin.create_token("shipper").secret
            with grpc.insecure_channel(servers.split(",")[0]) as channel:
                permissions = [(one, f"topic:{TOPIC}") for one in ("READ", "WRITE")]
                rules = [acl("shipper", *one) for one in (*permissions, ("READ", "group:readers"))]
                Client(channel).security.CreateAcls(pb.CreateAclsRequest(acls=rules))

            with traffic(servers, token=token):
                settings["admin.token.file"] = str(tmp_path / "admin.token")
                for modes in (("optional", "audit"), ("required", "enforce")):
                    settings["authentication.mode"], settings["authorization.mode"] = modes
                    restart_all(cluster)

            with pytest.raises(UnauthenticatedError), Admin(bootstrap_servers=servers) as admin:
                admin.list_topics()
            with Admin(bootstrap_servers=servers, token=admin_token) as admin:
                assert [topic.name for topic in admin.list_topics()] == [TOPIC]
            logs = "".join(node.log_path.read_text() for node in plan.nodes)
            assert token not in logs
            assert admin_token not in logs
