"""A person's access follows their account and its groups at the identity provider."""

import pytest

from millstream import Admin
from millstream.v1 import broker_service_pb2 as broker_pb
from tests.fakes.scripted_provider import ScriptedProvider
from tests.fakes.webhook import Webhook
from tests.security.secured import acl
from tests.security.sign_on import (
    caller_of,
    cluster_with_single_sign_on,
    command_output,
    failed_login,
    log_in,
    may_read,
    rejection_of,
)
from tests.waiting import wait_until


@pytest.fixture(scope="module")
def provider():
    with ScriptedProvider() as running:
        yield running


@pytest.fixture(scope="module")
def secured(tmp_path_factory, provider):
    config = {"alerts.interval.ms": 1000}
    with cluster_with_single_sign_on(tmp_path_factory.mktemp("sso"), provider, 1, config) as one:
        yield one


def test_a_login_without_groups_suspends_the_rules_with_a_notification(secured, provider):
    session = log_in(secured, provider, "fay")
    with Webhook() as webhook:
        command_output(secured, f"alert destination create chat --webhook {webhook.url}")
        command_output(
            secured, "alert create mine logs.shop private --above 0 --to chat", token=session
        )

        def was_sent(text):
            return any(text in str(request.body) for request in webhook.requests)

        def publish(line):
            request = broker_pb.PublishRequest(topic="logs.shop", records=[{"value": line}])
            secured.admin.broker.Publish(request)

        failed_login(secured, provider, "fay", groups=None)
        publish(b"private order 17")
        wait_until(lambda: was_sent("the rule is suspended"))
        assert not was_sent("order 17")
        assert "fay@example.com (suspended)" in command_output(secured, "user list")

        log_in(secured, provider, "fay")
        assert "revoked" in rejection_of(secured, session)
        publish(b"private order 18")
        wait_until(lambda: was_sent("private order"))
        command_output(secured, "alert delete mine --yes")


@pytest.mark.parametrize(
    "claims",
    [
        {"groups": None},
        {"groups": 7},
        {"groups": None, "hasgroups": True},
        {"email_verified": False},
        {"email": "local@example.com"},
        {"email": "hal@example.com"},
    ],
)
def test_a_rejected_login_ends_only_that_persons_sessions(secured, provider, lines, claims):
    own, colleague = (log_in(secured, provider, name) for name in ("gus", "hal"))
    failed_login(secured, provider, "gus", **claims)
    assert lines(action="SuspendUser", subject="gus", result="done")
    assert "revoked" in rejection_of(secured, own)
    assert may_read(secured, colleague, "logs.shop")


@pytest.mark.parametrize(
    "response", [{"sub": "other"}, {"nonce": "other"}, {"userinfo": {"error": "unavailable"}}]
)
def test_a_login_that_proves_nothing_about_a_person_suspends_nobody(secured, provider, response):
    session = log_in(secured, provider, "ida")
    failed_login(secured, provider, "ida", groups=None, **response)
    assert may_read(secured, session, "logs.shop")


def test_a_reused_address_is_rejected_until_its_name_is_released(secured, provider):
    log_in(secured, provider, "sam")
    command_output(secured, "user delete sam@example.com --yes")
    command_output(secured, "user unbind sam@example.com --dry-run")
    assert "user unbind sam@example.com" in failed_login(secured, provider, "sam", sub="second")
    former = log_in(secured, provider, "sam")
    command_output(secured, "user unbind sam@example.com --yes")
    assert may_read(secured, log_in(secured, provider, "sam", sub="second"), "logs.shop")
    assert "revoked" in rejection_of(secured, former)
    assert "another account" in failed_login(secured, provider, "sam")


def test_one_command_releases_all_names_of_an_issuer(secured, provider, monkeypatch):
    monkeypatch.setattr("millstream_server.cli.commands.security.user._NAMES_PER_REQUEST", 2)
    for name in "abc":
        log_in(secured, provider, name)
    assert provider.issuer in command_output(secured, "user unbind --issuer x --yes", exit_code=1)
    assert "not bound" in command_output(secured, "user unbind nobody --yes", exit_code=1)
    assert "--issuer" in command_output(secured, "user unbind --yes", exit_code=2)
    command_output(secured, f"user unbind --issuer {provider.issuer} --yes")
    with Admin(bootstrap_servers=secured.addresses, token=secured.admin_token) as admin:
        assert admin.list_provider_accounts() == []


def test_a_renamed_account_keeps_its_denials_but_not_its_grants(secured, provider):
    log_in(secured, provider, "eve")
    command_output(secured, "acl deny eve@example.com read --topic logs.shop")
    command_output(secured, "acl grant eve@example.com --read payroll")
    for address in ("Eve@Example.com", "married@example.com"):
        session = log_in(secured, provider, "eve", email=address)
        assert not may_read(secured, session, "logs.shop")
        assert not may_read(secured, session, "payroll")
    assert "User:eve@example.com" in command_output(secured, "acl list married@example.com")
    command_output(secured, "user unbind eve@example.com Eve@Example.com --yes")
    assert not may_read(secured, session, "logs.shop")


def test_deleting_a_renamed_account_deletes_the_grants_of_all_its_names(secured, provider):
    log_in(secured, provider, "zoe")
    command_output(secured, "acl grant zoe@example.com --read payroll")
    log_in(secured, provider, "zoe", email="z@example.com")
    assert "User:zoe@example.com" in command_output(secured, "user delete z@example.com --yes")
    assert not may_read(secured, log_in(secured, provider, "zoe"), "payroll")


def test_the_sessions_under_a_former_name_follow_the_account(secured, provider):
    former = log_in(secured, provider, "kim")
    log_in(secured, provider, "kim", email="k@example.com", groups=["other"])
    assert caller_of(secured, former).user_groups == ["other"]
    failed_login(secured, provider, "kim", email="k@example.com", groups=None)
    assert "revoked" in rejection_of(secured, former)
    former = log_in(secured, provider, "kim")
    command_output(secured, "user delete k@example.com --yes")
    assert "revoked" in rejection_of(secured, former)


def test_listing_and_copying_include_the_denials_of_other_spellings(secured):
    secured.add_acls(acl("ivy", "READ", "topic:*"), acl("Ivy", "READ", "topic:z", deny=True))
    assert "User:Ivy" in command_output(secured, "acl list ivy")
    command_output(secured, "acl copy ivy ivy-script")
    token = secured.token("ivy-script")
    assert [may_read(secured, token, topic) for topic in "yz"] == [True, False]


def test_copying_acls_stores_the_denials_first(secured, monkeypatch):
    secured.add_acls(
        acl("Group:a", "READ", "topic:*"), acl("Group:a", "READ", "topic:z", deny=True)
    )
    assert "no such ACLs" in command_output(secured, "acl copy Group:typo Group:/a", exit_code=1)
    assert "added 1 ACL" in command_output(secured, "acl copy Group:a Group:/b/a --permission deny")
    requests = []
    monkeypatch.setattr("millstream_server.cli.commands.security.acl._ACLS_PER_REQUEST", 1)
    monkeypatch.setattr(Admin, "create_acls", lambda _, acls: requests.append(acls))
    command_output(secured, "acl copy Group:a Group:/a")
    copied = [(one.principal, one.permission) for [one] in requests]
    assert copied == [("Group:/a", "DENY"), ("Group:/a", "ALLOW")]


def test_a_principal_that_is_an_id_is_shown_with_a_readable_name(tmp_path, provider, lines):
    with cluster_with_single_sign_on(tmp_path, provider, 1, {"jwt.principal.claim": "oid"}) as one:
        session = log_in(one, provider, "ann", oid="7f3a")
        command_output(one, "acl grant 7f3a --read payroll")
        command_output(one, "alert create mine payroll --above 5", token=session)
        for line in ("whoami", "alert describe mine"):
            assert "User:7f3a (ann@example.com)" in command_output(one, line, token=session)
        for line in ("user list", "token list", "acl list", "alert describe mine"):
            assert "7f3a (ann@example.com)" in command_output(one, line)
        assert '"User:7f3a"' in command_output(one, "alert describe mine --format json")
        assert lines(action="ApplyAlerts", who="7f3a", display_name="ann@example.com")
        assert "use the id" in command_output(one, "acl deny ann@example.com all --cluster")
