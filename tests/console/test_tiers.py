"""The console shows both tiers of a topic, and counts archived records before it deletes them."""

import pytest
from playwright.sync_api import expect

from millstream import Admin
from millstream.testing import Cluster
from tests.console.pages import definition, field, open_dialog, rows, visit
from tests.tiered_topics import RECORDS, TieredTopic, archive_settings

pytestmark = pytest.mark.full


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    config = archive_settings(tmp_path_factory.mktemp("archive"))
    with Cluster(config=config, console_enable=True) as cluster:
        client = {"bootstrap.servers": cluster.bootstrap_servers}
        with Admin.from_config(client) as admin:
            TieredTopic(admin, client, "logs").contradict()
        yield cluster


def test_a_topic_shows_its_archive_and_why_its_uploads_have_stopped(page):
    visit(page, "topics")
    expect(rows(page, "topics")).to_contain_text("uploads stopped")
    expect(page.locator(".banner")).to_contain_text("millstream topic resume-archiving logs")
    visit(page, "topics/logs", tab="overview")
    expect(definition(page, "In the archive")).to_contain_text("B")
    expect(definition(page, "Upload lag")).to_be_visible()
    expect(open_dialog(page, "Delete")).to_contain_text(f"({RECORDS} offsets) in the archive")


def test_a_lower_retention_counts_the_records_of_both_tiers(page):
    visit(page, "topics/logs", tab="settings")
    dialog = open_dialog(page, "Change retention.ms")
    field(dialog, "Value").fill("1")
    expect(dialog).to_contain_text(f"of records ({2 * RECORDS} offsets) now")
