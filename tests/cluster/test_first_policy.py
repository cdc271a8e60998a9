"""With policies.await.enable, a new cluster stores no line before its policies."""

import json
from concurrent.futures import ThreadPoolExecutor

from millstream import Admin, NewTopic, Producer
from millstream_server.cli.main import main
from tests.cluster.embedded_node import EmbeddedNode
from tests.waiting import LIMIT_S


def test_an_early_line_waits_for_the_declared_mask(tmp_path, capsys):
    declaration = tmp_path / "cluster.json"
    mask = {"name": "secrets", "topics": "@logs", "mask": ["email"]}
    declaration.write_text(json.dumps({"topics": [{"name": "orders"}], "policies": [mask]}))
    node = EmbeddedNode(tmp_path / "node", policies_await_enable=True)
    node.start()
    try:
        with (
            Admin(bootstrap_servers=node.address) as admin,
            Producer(bootstrap_servers=node.address, max_block_ms=LIMIT_S * 1000) as producer,
            ThreadPoolExecutor() as pool,
        ):
            early = pool.submit(producer.send_and_wait, "logs", b"mail to kim@example.com")
            assert main(["topic", "create", "first", "--timeout=2", "-b", node.address]) != 0
            assert "until it has a policy" in capsys.readouterr().err
            assert not early.done()
            assert main(["cluster", "apply", str(declaration), "-b", node.address]) == 0
            early.result()
            admin.delete_policy("secrets")
            admin.create_topics([NewTopic("later")])
        capsys.readouterr()
        assert main(["consume", "logs", "-o", "start", "--exit", "-b", node.address]) == 0
        stored = capsys.readouterr().out
        assert "mail to" in stored
        assert "kim@example.com" not in stored
    finally:
        node.stop()
