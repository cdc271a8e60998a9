"""The console distinguishes a warning about a setting from the failure of a node."""

import pytest
from playwright.sync_api import expect

from millstream import Admin
from millstream.testing import Cluster
from tests.console.pages import rows, visit


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    settings = {"folder": tmp_path_factory.mktemp("data"), "console_enable": True}
    with (
        Cluster(log_retention_ms=-1, **settings) as cluster,
        Admin(bootstrap_servers=cluster.bootstrap_servers) as admin,
    ):
        admin.create_topics(["kept"])
    with Cluster(**settings) as cluster:
        yield cluster


def test_a_node_whose_lower_retention_is_not_applied_is_up(page):
    visit(page, "cluster")
    expect(page.get_by_role("region", name="Health")).to_contain_text("a lower default retention")
    expect(rows(page, "nodes").last).to_contain_text("Up")
