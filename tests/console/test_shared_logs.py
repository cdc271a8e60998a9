"""The console for users who may read only some of the logs."""

import pytest
from playwright.sync_api import expect

from millstream.v1.broker_service_pb2 import PublishRequest
from tests.console.pages import (
    button,
    field,
    heading,
    lines,
    link,
    messages,
    open_dialog,
    sign_in,
    visit,
)
from tests.security.secured import secured_cluster

LEFT_OUT = "Some log topics are left out"
SHOP = ("READ", "topic:logs.shop")

pytestmark = pytest.mark.full


@pytest.fixture(scope="module")
def secured(tmp_path_factory):
    with secured_cluster(tmp_path_factory.mktemp("keys"), 1, {"console.enable": True}) as secured:
        for topic in ("logs.shop", "logs.secret"):
            secured.create_topic(topic)
            record = {"value_text": f'{{"message": "from {topic}", "request_id": "7f3a"}}'}
            secured.admin.broker.Publish(PublishRequest(topic=topic, records=[record]))
        yield secured


@pytest.fixture
def cluster(secured):
    return secured.cluster


def test_the_lines_a_request_and_a_download_say_that_topics_are_left_out(page, secured):
    visit(page, "logs")
    sign_in(page, secured.token("ann", SHOP))
    expect(messages(page)).to_contain_text(["from logs.shop"])
    expect(page.get_by_text(LEFT_OUT)).to_have_count(1)
    lines(page).click()
    expect(open_dialog(page, "Whole request")).to_contain_text(LEFT_OUT)
    page.keyboard.press("Escape")
    dialog = open_dialog(page, "Download")
    with page.expect_download():
        button(dialog, "Download").click()
    expect(dialog).to_contain_text(f"Downloaded 1 line. {LEFT_OUT}")
    assert "secret" not in page.content()


def test_a_user_who_may_read_nothing_is_not_told_that_there_are_no_logs(page, secured):
    visit(page, "logs")
    sign_in(page, secured.token("newcomer", ("READ", "topic:other")))
    expect(heading(page, "There are no logs that you may read")).to_be_visible()


@pytest.mark.parametrize(
    ("path", "text"),
    [("dashboards/Overview", LEFT_OUT), ("logs?topics=@logs", "no logs that you may read")],
    ids=["overview", "logs"],
)
def test_a_user_who_may_read_no_logs_is_not_advised_to_send_some(page, secured, path, text):
    visit(page, path)
    sign_in(page, secured.token("outsider", ("READ", "topic:other")))
    expect(page.get_by_text(text)).to_be_visible()
    expect(page.get_by_text("millstream ship")).to_have_count(0)


def test_a_colleague_runs_a_search_from_the_default_view_on_their_own_topics(page, secured):
    visit(page, "logs", q="request_id=7f3a")
    sign_in(page, secured.token("author", SHOP))
    dialog = open_dialog(page, "Saved searches")
    field(dialog, "Save the current search as").fill("Our request")
    button(dialog, "Save").click()
    expect(dialog).to_be_hidden()
    button(page, "Sign out").click()

    visit(page, "logs", q="absent")
    sign_in(page, secured.token("colleague", ("READ", "topic:@logs")))
    link(open_dialog(page, "Saved searches"), "Our request").click()
    expect(messages(page)).to_contain_text(["from logs.secret", "from logs.shop"])
    expect(page.get_by_text(LEFT_OUT)).to_have_count(0)


def test_a_dashboard_says_once_that_topics_are_left_out_and_who_can_see_a_copy(page, secured):
    visit(page, "dashboards/Overview")
    sign_in(page, secured.token("viewer", SHOP))
    expect(page.get_by_text("The figures cover the topics that you may read")).to_have_count(1)
    expect(button(page, "Refresh")).to_have_attribute("aria-busy", "false")
    expect(page.get_by_text(LEFT_OUT)).to_have_count(0)
    expect(open_dialog(page, "Copy")).to_contain_text("may read fewer log topics")
