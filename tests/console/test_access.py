"""Signing in to the console, and what its pages offer to each user."""

import re

import pytest
from playwright.sync_api import expect

from millstream import Admin, Parser
from millstream.v1 import broker_service_pb2 as broker_pb
from millstream.v1 import security_service_pb2 as security_pb
from millstream_protocol.errors import Reason
from tests.console.pages import (
    button,
    cells,
    field,
    heading,
    link,
    messages,
    open_dialog,
    rows,
    sign_in,
    submit,
    visit,
)
from tests.security.secured import acl, error_from, secured_cluster

PASSWORD = "correct horse: b\u00e4ttery"


def publish(client, topic, text):
    request = broker_pb.PublishRequest(topic=topic, records=[{"value_text": text}])
    client.broker.Publish(request)


@pytest.fixture(scope="module")
def secured(tmp_path_factory):
    with secured_cluster(tmp_path_factory.mktemp("keys"), 1, {"console.enable": True}) as secured:
        for topic in ("logs.shop", "payroll"):
            secured.create_topic(topic)
            publish(secured.admin, topic, f"a line of {topic}")
        yield secured


@pytest.fixture
def cluster(secured):
    return secured.cluster


def expect_sign_in_form(page):
    expect(page.get_by_role("heading", name="Sign in to")).to_be_visible()
    expect(page.get_by_role("navigation")).to_have_count(0)


def enter_password(page, user, password):
    button(page, "Password").click()
    field(page, "User name").fill(user)
    field(page, "Password").fill(password)
    button(page, "Sign in").click()


@pytest.mark.full
def test_a_sign_in_leads_to_the_linked_page_and_applies_to_all_tabs(page, secured):
    visit(page, "topics/payroll", tab="overview")
    expect_sign_in_form(page)
    sign_in(page, secured.admin_token)
    expect(rows(page, "partitions")).to_have_count(1)
    page.reload()
    expect(rows(page, "partitions")).to_have_count(1)
    assert secured.admin_token not in page.url + page.evaluate("JSON.stringify(localStorage)")
    tab = page.context.new_page()
    tab.goto(page.url)
    expect(rows(tab, "partitions")).to_have_count(1)
    button(tab, "Sign out").click()
    expect_sign_in_form(tab)
    expect_sign_in_form(page)
    page.reload()
    expect_sign_in_form(page)


@pytest.mark.full
def test_a_wrong_password_is_rejected_and_the_right_one_signs_in(page, secured):
    secured.set_password("ada", PASSWORD)
    secured.add_acls(acl("ada", "READ", "topic:payroll"))
    page.goto("/")
    enter_password(page, "ada", "a wrong password")
    expect(page.get_by_role("alert")).to_contain_text("password")
    expect_sign_in_form(page)
    enter_password(page, "ada", PASSWORD)
    expect(messages(page)).to_have_text(["a line of payroll"])
    expect(page.get_by_role("banner")).to_contain_text("ada")
    # The form opens on the method of the last sign-in.
    button(page, "Sign out").click()
    expect(field(page, "User name")).to_be_visible()


@pytest.mark.full
def test_a_reader_sees_only_permitted_topics_and_no_controls_that_change_them(page, secured):
    page.goto("/")
    sign_in(page, secured.token("reader", ("READ", "topic:logs.*")))
    main = page.get_by_role("main")
    expect(messages(page)).to_have_text(["a line of logs.shop"])
    navigation = page.get_by_role("navigation", name="Main")
    expect(navigation.get_by_role("link")).to_have_text(
        ["Logs", "Search", "Usage", "Parsers", "Policies", "Dashboards", "Alerts", "Topics"]
    )
    expect(main.get_by_role("note")).to_have_count(0)
    visit(page, "logs", topics="*")
    expect(main.get_by_role("note")).to_contain_text("topics are left out")
    expect(main.locator(".notice")).to_have_count(0)
    link(navigation, "Dashboards").click()
    link(page, "Overview").click()
    expect(page.locator(".panel-legend b")).to_have_text(["1"])
    link(navigation, "Topics").click()
    expect(rows(page, "topics")).to_contain_text(["logs.shop"])
    expect(main).not_to_contain_text("payroll")
    expect(button(page, "Create a topic")).to_have_count(0)
    link(page, "logs.shop").click()
    expect(link(page, "Search and chart")).to_be_visible()
    changes = re.compile("Send|Add|Trim|Delete")
    expect(main.get_by_role("button", name=changes)).to_have_count(0)
    expect(main.get_by_role("alert")).to_have_count(0)

    page.goto("/#/logs?topics=payroll")
    expect(page.get_by_role("alert")).to_contain_text("payroll")
    expect(main).not_to_contain_text("a line of payroll")
    for path in ("cluster", "access", "groups", "queues"):
        page.goto(f"/#/{path}")
        expect(heading(page, path.title())).to_be_visible()
        expect(heading(page, "You have no access to this page")).to_be_visible()


@pytest.mark.full
@pytest.mark.parametrize("path", ["logs", "usage"])
def test_hidden_log_topics_are_a_note_by_default_and_a_warning_for_a_chosen_pattern(
    page, secured, path
):
    secured.create_topic(f"logs.till-{path}")
    visit(page, path, topics="@logs")
    sign_in(page, secured.token(f"clerk-{path}", ("READ", f"topic:logs.till-{path}")))
    main = page.get_by_role("main")
    expect(main.get_by_role("note")).to_contain_text("Some log topics are left out")
    expect(main.locator(".notice")).to_have_count(0)
    visit(page, path, topics="logs.*")
    expect(main.locator(".notice")).to_contain_text("Some log topics are left out")


def test_a_revoked_token_ends_a_live_tail_and_returns_to_the_sign_in(page, secured):
    visit(page, "logs", live=1)
    sign_in(page, secured.token("leaver", ("READ", "topic:logs.shop")))
    expect(messages(page)).to_have_text(["a line of logs.shop"])
    security = secured.admin.security
    tokens = security.ListTokens(security_pb.ListTokensRequest()).tokens
    (token_id,) = (token.token_id for token in tokens if token.user == "leaver")
    security.RevokeToken(security_pb.RevokeTokenRequest(token_id=token_id))
    expect_sign_in_form(page)
    expect(page.get_by_role("alert")).to_contain_text("You were signed out.")
    sign_in(page, secured.token("successor", ("READ", "topic:payroll")))
    expect(messages(page)).to_have_text(["a line of payroll"])


@pytest.mark.full
def test_an_administrator_creates_a_user_who_can_then_sign_in(page, secured):
    visit(page, "access")
    sign_in(page, secured.admin_token)
    dialog = open_dialog(page, "Create a user")
    typed = {"Name": "grace", "Password": PASSWORD, "Repeat the password": "other"}
    for label, text in (typed | {"Read topics": "logs.*"}).items():
        field(dialog, label).fill(text)
    button(dialog, "Create the user").click()
    expect(dialog.get_by_role("alert")).to_have_text("The two passwords differ.")
    field(dialog, "Repeat the password").fill(PASSWORD)
    submit(dialog, "Create the user")
    link(rows(page, "users").filter(has_text="grace"), "Show ACLs").click()
    expect(cells(rows(page, "acls"))).to_contain_text(["grace", "Allow", "READ", "topic logs.*"])
    button(page, "Sign out").click()
    enter_password(page, "grace", PASSWORD)
    link(page, "Logs").click()
    expect(messages(page)).to_have_text(["a line of logs.shop"])


def test_existing_grants_are_shown_for_a_new_user_and_deleted_with_the_user(page, secured):
    secured.add_acls(acl("kim", "READ", "topic:payroll"))
    visit(page, "access")
    sign_in(page, secured.admin_token)
    dialog = open_dialog(page, "Create a user")
    for label, text in {
        "Name": "kim",
        "Password": PASSWORD,
        "Repeat the password": PASSWORD,
    }.items():
        field(dialog, label).fill(text)
    expect(dialog.get_by_role("listitem")).to_have_text(["READ on topic payroll"])
    submit(dialog, "Create the user")
    link(page, "Tokens").click()
    open_dialog(page, "Create a token")
    field(dialog, "User").fill("kim")
    expect(dialog.get_by_role("listitem")).to_have_text(["READ on topic payroll"])
    button(dialog, "Cancel").click()
    link(page, "Users").click()
    open_dialog(page, "Delete kim")
    submit(dialog, "Delete the user", confirm="kim")
    expect(page.get_by_text("with 0 tokens and 1 grant")).to_be_visible()


def test_a_denial_that_would_protect_nothing_is_rejected(page, secured):
    visit(page, "access", tab="acls")
    sign_in(page, secured.admin_token)
    dialog = open_dialog(page, "Add an ACL")
    field(dialog, "Effect").select_option(label="Deny")
    for user, kind, name, problem in (
        ("kim", "topic", "logs.shop, shop.orders", "one ACL for each topic"),
        ("kim", "consumer group", "a, b", "one ACL for each consumer group"),
        ("team-*", "topic", "payroll", "cannot be a pattern"),
    ):
        field(dialog, "User").fill(user)
        field(dialog, "Resource type").select_option(label=kind)
        field(dialog, "Resource name").fill(name)
        button(dialog, "Add the ACL").click()
        expect(dialog.get_by_role("alert")).to_contain_text(problem)


@pytest.mark.full
def test_an_administrator_creates_and_removes_a_token_and_an_acl(page, secured):
    secured.create_topic("deliveries")
    visit(page, "access", tab="tokens")
    sign_in(page, secured.admin_token)
    dialog = open_dialog(page, "Create a token")
    field(dialog, "User").fill("shipper")
    submit(dialog, "Create the token")
    shipper = secured.client(dialog.locator("pre").inner_text())
    button(dialog, "Done").click()

    def rejection():
        error = error_from(lambda: publish(shipper, "deliveries", "sent"))
        return error and error.reason

    assert rejection() is Reason.PERMISSION_DENIED
    link(page, "ACLs").click()
    open_dialog(page, "Add an ACL")
    field(dialog, "User").fill("shipper")
    field(dialog, "Resource name").fill("deliver*")
    field(dialog, "Operation").select_option(label="WRITE")
    submit(dialog, "Add the ACL")
    assert rejection() is None

    open_dialog(page, "Delete the ACL of shipper for WRITE on topic deliver*")
    submit(dialog, "Delete the ACL", confirm="shipper")
    assert rejection() is Reason.PERMISSION_DENIED
    link(page, "Tokens").click()
    open_dialog(page, "Revoke a token of shipper")
    submit(dialog, "Revoke the token", confirm="shipper")
    expect(rows(page, "tokens").filter(has_text="shipper")).to_have_count(0)
    assert rejection() is Reason.UNAUTHENTICATED


@pytest.mark.full
def test_a_reader_can_extract_fields_but_cannot_change_parsers(page, secured):
    with Admin(bootstrap_servers=secured.addresses[0], token=secured.admin_token) as admin:
        admin.apply_parsers([Parser("orders", pattern="order <id>", topics=["logs.shop"])])
    visit(page, "logs", open="logs.shop:0:0")
    sign_in(page, secured.token("analyst", ("READ", "topic:logs.*")))
    dialog = open_dialog(page, "Extract fields")
    button(dialog, "logs.shop").click()
    expect(field(dialog, "Preview")).to_contain_text("field=logs.shop")
    expect(button(dialog, "As a parser")).to_have_count(0)
    submit(dialog, "Use in this search")
    link(page, "Parsers").click()
    expect(rows(page, "parsers")).to_contain_text(["order <id>"])
    expect(page.get_by_role("button", name=re.compile("Create|Edit|Delete"))).to_have_count(0)
