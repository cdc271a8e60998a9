"""The console's pages after a broker and the leader of the metadata quorum have died."""

import pytest
from playwright.sync_api import expect

from millstream import Admin, AlertRule, NewTopic, Producer
from millstream_server.local_cluster import LocalCluster
from tests.console.pages import PHONE, cells, link, panel, rows, visit
from tests.waiting import wait_until

pytestmark = pytest.mark.full

DEAD_BROKER = 6


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    config = {"console.enable": True, "alerts.interval.ms": 1000, "flush.mode": "page_cache"}
    with LocalCluster.create(tmp_path_factory.mktemp("data"), coordinators=1, config=config) as run:
        run.start()
        client = {"bootstrap_servers": run.bootstrap_servers}
        with Admin(**client) as admin, Producer(**client) as producer:
            admin.create_topics([NewTopic("orders", 3)])
            admin.apply_alerts([AlertRule("patient", kind="health", for_ms=3_600_000)])
            wait_until(lambda: admin.describe_alert("patient").state == "ok")
            dead = (admin.describe_quorum().leader_id, DEAD_BROKER)
            for node in run.plan.nodes:
                if node.node_id in dead:
                    run.kill(node.name)
            producer.send_and_wait("orders", "late", partition=0)
        yield run


@pytest.fixture
def firing_rule(cluster):
    with Admin(bootstrap_servers=cluster.bootstrap_servers) as admin:
        admin.create_alert(AlertRule("prompt", kind="health"))
        yield "prompt"
        admin.delete_alert("prompt")


def test_the_overview_lists_a_pending_rule_instead_of_calling_it_ok(page):
    visit(page, "dashboards/Overview")
    alerts = panel(page, "Firing alerts")
    expect(link(alerts, "patient")).to_be_visible()
    expect(alerts.locator(".alert-badges")).to_have_text("Pending")
    expect(alerts).to_contain_text(f"broker {DEAD_BROKER} is down")
    expect(alerts).not_to_contain_text("OK")


def test_the_overview_describes_a_firing_health_rule_in_sentences(page, firing_rule):
    visit(page, "dashboards/Overview")
    row = panel(page, "Firing alerts").get_by_role("row").filter(has=link(page, firing_rule))
    expect(row).to_contain_text("Firing")
    expect(row).to_contain_text(f"broker {DEAD_BROKER} is down")
    expect(row).not_to_contain_text("finding=")


def test_a_voter_that_the_new_leader_has_never_reached_has_no_position(page):
    visit(page, "cluster")
    voters = rows(page, "voters")
    expect(cells(voters.filter(has_text="Leader")).nth(4)).to_have_text("0")
    dead = cells(voters.filter(has_text="Not connected"))
    expect(dead.nth(3)).to_have_text("–")
    expect(dead.nth(4)).to_have_text("–")


@pytest.mark.parametrize("table", ["groups", "events"])
def test_a_phone_shows_the_code_of_a_finding_on_one_line(page, firing_rule, problems, table):
    page.set_viewport_size(PHONE)
    visit(page, f"alerts/{firing_rule}")
    code = rows(page, table).get_by_text("UNDER_REPLICATED").first
    assert code.evaluate("(code) => code.getClientRects().length") == 1
    expect(code).to_have_text("UNDER_REPLICATED")
    assert problems() == []


def test_a_phone_shows_the_word_for_a_replica_that_is_down(page, problems):
    page.set_viewport_size(PHONE)
    visit(page, "topics/orders", tab="overview")
    word = rows(page, "partitions").get_by_text("Down", exact=True).first
    expect(word).to_have_css("clip-path", "none")
    assert problems() == []
