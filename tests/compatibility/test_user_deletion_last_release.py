"""A deleted user loses all grants even if a node of the last release deletes the user."""

import pytest

from millstream import Acl, Admin
from tests.cluster.embedded_node import EmbeddedNode
from tests.cluster.released import python, unpack_release
from tests.releases import LAST_RELEASE

pytestmark = pytest.mark.full


def test_the_sdk_deletes_the_grants_that_the_node_keeps(tmp_path):
    program = [*python(unpack_release(tmp_path, LAST_RELEASE)), "-m", "millstream_server.cli"]
    node = EmbeddedNode(tmp_path / "node", program=program)
    node.start()
    try:
        with Admin(bootstrap_servers=node.address) as admin:
            admin.create_token("kim")
            admin.create_acls([Acl("User:kim", "READ", "TOPIC", "salaries")])
            denial = Acl("User:kim", "READ", "TOPIC", "secrets", permission="DENY")
            kept = admin.create_acls([denial, Acl("User:*", "READ", "TOPIC", "public")])
            admin.delete_user("kim")
            assert set(admin.list_acls()) == set(kept)
    finally:
        node.stop()
