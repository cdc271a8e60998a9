"""Workers and senders use TLS and credentials, with the permissions that the guide names."""

import pytest
from kombu import Connection
from kombu.exceptions import OperationalError

from millstream import Admin
from tests.cluster.quorum_target import QuorumTarget
from tests.fakes.certificate_authority import Authority
from tests.security.secured import secured_cluster
from tests.waiting import LIMIT_S

pytestmark = pytest.mark.slow
PASSWORD = "correct-horse-battery"


def test_mutual_tls(deploy, tmp_path):
    (tmp_path / "ca").mkdir()
    with QuorumTarget(tmp_path / "cluster", Authority(tmp_path / "ca")) as target:
        client = target.client_properties()
        files = {
            "ca_certs": client["ssl.ca.location"],
            "certfile": client["ssl.certificate.location"],
            "keyfile": client["ssl.key.location"],
        }
        site = deploy(
            servers=client["bootstrap.servers"],
            broker_url=f"millstreams://{client['bootstrap.servers']}",
            broker_use_ssl=files,
            result_backend="rpc://",
        )
        site.start_worker()
        assert site.send("add", 1, 2).get(LIMIT_S) == 3


def test_credentials_and_permissions(deploy, tmp_path):
    with secured_cluster(tmp_path) as secured:
        [address] = secured.addresses
        topics = [(operation, "topic:celery*") for operation in ("CREATE", "READ", "WRITE")]
        secured.token("shop", ("READ", "group:celery"), *topics)
        secured.set_password("shop", PASSWORD)
        site = deploy(servers=address, broker_url=f"millstream://shop:{PASSWORD}@{address}")
        worker = site.start_worker()
        site.send("mark", "allowed")
        site.wait_for_starts("allowed")
        stats = site.app.control.inspect([worker.name], timeout=LIMIT_S).stats()
        assert "correct-horse" not in worker.log + str(stats[worker.name])

        options = {"priorities": True, "max_request_size": 4_000_000}
        with Connection(site.settings["broker_url"], transport_options=options) as shop:
            with shop.SimpleQueue("ranked") as ranked:
                ranked.put("slow", priority=9)
                assert ranked.get_nowait().payload == "slow"
            with Admin(bootstrap_servers=address, username="shop", password=PASSWORD) as admin:
                admin.create_topics(["celery.small"])
            with pytest.raises(OperationalError, match=r"topic alter-config celery\.small --set"):
                shop.Producer().publish("x" * 2_000_000, routing_key="small")

        with pytest.raises(OperationalError, match="UNAUTHENTICATED"):
            Connection(f"millstream://shop:wrong@{address}").ensure_connection()
        options = {"token": secured.token("guest", ("DESCRIBE", "topic:celery*"))}
        with (
            Connection(f"millstream://{address}", transport_options=options) as guest,
            pytest.raises(OperationalError, match="PERMISSION_DENIED"),
        ):
            guest.Producer().publish("denied", routing_key="celery")
