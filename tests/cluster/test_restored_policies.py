"""Backups keep the policies."""

import pytest

from millstream import Admin
from millstream.testing import Cluster
from tests.cluster.restored import command, wait_until_restored
from tests.compatibility.stored_policies import check_policies, store_policies
from tests.sealing import SEAL_AT_ONCE
from tests.tiered_topics import archive_settings


@pytest.fixture(scope="module")
def backups(tmp_path_factory):
    """A folder with both kinds of backup, and the replacement that the policies' key gave."""
    folder = tmp_path_factory.mktemp("backups")
    with Cluster(config=archive_settings(folder / "continuous")) as cluster:
        replacement = store_policies(cluster.bootstrap_servers)
        command(cluster.bootstrap_servers, "backup")
        command(cluster.bootstrap_servers, "backup", (folder / "separate").as_uri())
    return folder, replacement


@pytest.mark.parametrize("kind", ["continuous", "separate"])
def test_a_restored_cluster_has_the_policies_their_keys_and_the_gaps(backups, kind):
    folder, replacement = backups
    with Cluster(config=SEAL_AT_ONCE, restore_from=(folder / kind).as_uri()) as cluster:
        with Admin(bootstrap_servers=cluster.bootstrap_servers) as admin:
            wait_until_restored(admin)
        stored = {"policy_replacement": replacement, "policies_read_schemas": True}
        check_policies(cluster.bootstrap_servers, stored | {"has_exact_case": True})
