"""A drop of version 0.5.0 keeps every line until ``millstream policy confirm``."""

from dataclasses import replace

import pytest

from millstream import Admin, Producer
from millstream_server.cli.invocation.invocation import Invocation
from millstream_server.cli.main import main
from tests.cluster.embedded_node import EmbeddedNode
from tests.cluster.restored import committed_values
from tests.compatibility.release import unpack
from tests.compatibility.stored_archive import archive_settings
from tests.waiting import wait_until

pytestmark = pytest.mark.slow

# The snapshot of this release has the drop `noise` and the sample `chatty` on this topic.
RELEASE_0_5 = "17baa92"
TOPIC = "policed.plain"


@pytest.fixture
def address(tmp_path):
    folder = tmp_path / "node"
    unpack(RELEASE_0_5, folder)
    node = EmbeddedNode(
        folder, log_retention_ms=-1, authentication_mode="optional", **archive_settings(folder)
    )
    node.start()
    yield node.address
    node.stop()


def noise_after_sending(address):
    with Producer(bootstrap_servers=address) as producer:
        producer.send_and_wait(TOPIC, b"new noise")
    return list(committed_values(TOPIC, bootstrap_servers=address).values()).count(b"new noise")


def test_a_drop_keeps_every_line_until_it_is_confirmed(address, capsys, caplog, monkeypatch):
    # The command line changes these levels, and caplog restores them.
    for name in ("millstream", "millstream.reach", "millstream.offsets"):
        caplog.set_level("NOTSET", name)

    def run(command):
        main([*command.split(), "-b", address])
        return " ".join("".join(capsys.readouterr()).split())

    with Admin(bootstrap_servers=address) as admin:
        wait_until(lambda: "2 drops or samples keep every line" in run("health"))
        policy = admin.describe_policy("noise").policy
        assert admin.apply_policies([policy]).actions == {"noise": "unchanged"}
        admin.apply_policies([replace(policy, topics=TOPIC)])
        assert noise_after_sending(address) == 1
        assert "new noise" in run("policy confirm --dry-run")
        assert "once the policy is confirmed" in run("policy test noise")
        assert "pass --yes" in run("policy confirm")
        for command in ("policy list", "policy describe noise"):
            assert "is paused and keeps every line" in run(command)
            assert "millstream policy confirm noise" in run(command)

        with monkeypatch.context() as patch:
            patch.setattr(Invocation, "confirm", lambda *_: admin.apply_policies([policy]))
            assert "was changed meanwhile" in run("policy confirm")
        info = admin.describe_policy("noise")
        assert (info.policy, info.unconfirmed) == (policy, True)

        assert "would drop 1 of" in run("policy confirm noise --yes")
        assert noise_after_sending(address) == 1
        assert "1 drop or sample keeps every line" in run("health")
        run("policy confirm --yes")
        assert "confirm" not in run("health") + run("policy list")
        assert "nothing to confirm" in run("policy confirm")
