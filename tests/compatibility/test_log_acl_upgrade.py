"""ACLs for ``@logs`` during an upgrade from 0.4.0, whose nodes would apply them to no topic."""

from dataclasses import replace
from pathlib import Path

import grpc
import pytest

from millstream import Acl, Admin, UnsupportedError
from millstream.v1 import security_service_pb2 as pb
from millstream_metadata.metadata_version import LOG_TOPICS_VERSION
from millstream_protocol.errors import Reason
from millstream_server.local_cluster import LocalCluster, ReservedPorts
from millstream_server.local_cluster.plan import plan_cluster, port_count
from tests.cluster.released import command, format_with, unpack_release
from tests.compatibility.test_feature_gate import NEW, switch
from tests.security.secured import Client, acl, error_from
from tests.waiting import wait_until

RELEASE = "efb2eb77"
DENIAL = Acl("User:a", "READ", "TOPIC", "@logs", permission="DENY")

pytestmark = [pytest.mark.slow, pytest.mark.full]


def test_a_denial_waits_for_the_last_node_and_then_covers_the_logs_of_all(tmp_path: Path) -> None:
    old = unpack_release(tmp_path, RELEASE)
    with ReservedPorts() as ports:
        plan = plan_cluster(
            tmp_path / "cluster",
            ports.take_all([0] * port_count(1, 1, 1)),
            cluster_id="mixed",
            metadata=1,
            brokers=1,
            coordinators=1,
        )
        voter, broker, coordinator = plan.nodes
        with (
            LocalCluster(
                plan, command=command, prepare=lambda _: format_with(old, plan)
            ) as cluster,
            grpc.insecure_channel(cluster.bootstrap_servers) as channel,
        ):
            cluster.start()
            with Admin(bootstrap_servers=cluster.bootstrap_servers) as admin:
                with pytest.raises(UnsupportedError, match="needs metadata version 10"):
                    admin.create_acls([DENIAL])

                # The old broker forwards the request of a client without the SDK's check.
                switch(cluster, NEW, voter)
                security = Client(channel).security
                request = pb.CreateAclsRequest(acls=[acl("a", "READ", "topic:@logs", deny=True)])

                def is_unsupported() -> bool:
                    error = error_from(lambda: security.CreateAcls(request))
                    assert error is not None
                    return error.reason is Reason.UNSUPPORTED

                wait_until(is_unsupported, "the new controller's rejection")

                config = {**coordinator.config, "log.topics": "audit"}
                switch(cluster, NEW, broker, replace(coordinator, config=config))
                cluster.wait_ready()
                wait_until(lambda: admin.describe_quorum().metadata_version >= LOG_TOPICS_VERSION)
                admin.create_acls([Acl("User:a", "READ", "TOPIC", "*"), DENIAL])
                wait_until(lambda: not admin.check_access("User:a", "READ", "TOPIC", "audit"))
                assert not admin.check_access("User:a", "READ", "TOPIC", "logs")
                assert admin.check_access("User:a", "READ", "TOPIC", "orders")
