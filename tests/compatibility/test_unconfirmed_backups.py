"""A policy that is restored from a backup needs the same confirmation as one in a data folder."""

from pathlib import Path

import pytest

from millstream import Admin
from tests.cluster.embedded_node import EmbeddedNode
from tests.cluster.restored import wait_until_restored
from tests.compatibility.release import stored_by, unpack
from tests.compatibility.stored_policies import check_policies


@pytest.mark.parametrize("name", ["04c06ba", "7974109-upgraded"])
def test_the_restored_policies_of_release_0_6_stay_unconfirmed(name: str, tmp_path: Path) -> None:
    unpack(name, tmp_path / "original")
    url = (tmp_path / "original" / "archive").as_uri()
    node = EmbeddedNode(tmp_path / "node", restore_from=url, authentication_mode="optional")
    node.start()
    try:
        with Admin(bootstrap_servers=node.address) as admin:
            wait_until_restored(admin)
        check_policies(node.address, stored_by(name))
    finally:
        node.stop()
