"""The manual's recipe and upgrade steps for single sign-on, on a real Keycloak."""

import re
import tomllib
from contextlib import contextmanager

import pytest

from millstream.testing import Cluster
from tests.keycloak.server import Realm, running_keycloak
from tests.repository import ROOT
from tests.security.secured import administered, secure_settings
from tests.security.sign_on import (
    CLIENT_SECRET,
    caller_of,
    command_output,
    failed_login,
    log_in,
    may_read,
    rejection_of,
)
from tests.waiting import wait_until

MANUAL = (ROOT / "docs/operating/single-sign-on.md").read_text()
FULL_PATHS = re.search(r"\| Keycloak .*\*Full group path\* (on|off)", MANUAL)[1] == "on"


@pytest.fixture(scope="module")
def keycloak(tmp_path_factory):
    with running_keycloak(tmp_path_factory.mktemp("keycloak")) as http:
        yield http


@contextmanager
def cluster_for(realm, folder):
    """Run a cluster with the manual's settings."""
    settings, admin_token = secure_settings(folder)
    block = re.search(r"```toml\n(.*?)```", MANUAL, re.S)[1]
    settings |= tomllib.loads(re.sub(r"^\S+", r'"\g<0>"', block, flags=re.M))
    (folder / "sso.secret").write_text(CLIENT_SECRET)
    settings |= {"jwt.issuer": realm.issuer, "sso.client.secret.file": str(folder / "sso.secret")}
    with (
        Cluster(1, config=settings, folder=folder / "data") as cluster,
        administered(cluster, admin_token) as secured,
    ):
        realm.register([f"http://{secured.addresses[0]}/"])
        yield secured


@pytest.fixture(scope="module")
def realm(keycloak):
    return Realm(keycloak, full_paths=FULL_PATHS)


@pytest.fixture(scope="module")
def secured(realm, tmp_path_factory):
    with cluster_for(realm, tmp_path_factory.mktemp("cluster")) as running:
        command_output(running, re.search(r"`millstream (acl grant .*?)`", MANUAL)[1])
        yield running


def test_a_subgroup_does_not_get_the_acls_of_a_group_with_the_same_name(secured, realm):
    realm.add_user("ada", "/admins")
    realm.add_user("eve", "/shop/admins")
    ada = log_in(secured, realm, "ada")
    [group] = caller_of(secured, ada).user_groups
    command_output(secured, f"acl grant Group:{group} --admin")
    assert may_read(secured, ada, "payroll")
    assert not may_read(secured, log_in(secured, realm, "eve"), "payroll")


def test_leaving_the_last_group_ends_sessions_and_suspends_rules(secured, realm):
    user = realm.add_user("fay", "/shop")
    session = log_in(secured, realm, "fay")
    secured.create_topic("logs.shop")
    command_output(secured, "alert create mine logs.shop --above 0", token=session)
    realm.remove_from_groups(user)
    assert "no claim 'groups'" in failed_login(secured, realm, "fay")
    assert "revoked" in rejection_of(secured, session)
    wait_until(lambda: "suspended" in command_output(secured, "alert describe mine"))


def test_a_recreated_account_needs_its_name_released(secured, realm):
    user = realm.add_user("sam", "/shop")
    log_in(secured, realm, "sam")
    realm.delete_user(user)
    realm.add_user("sam", "/shop")
    assert "another account" in failed_login(secured, realm, "sam")
    command_output(secured, "user unbind sam@example.com --yes")
    assert may_read(secured, log_in(secured, realm, "sam"), "logs.shop")


def test_a_user_switches_accounts_in_one_browser(secured, realm):
    realm.add_user("first", "/shop")
    realm.add_user("second", "/shop")
    log_in(secured, realm, "first")
    for switches, name in ((False, "first"), (True, "second")):
        session = log_in(secured, realm, "second", same_browser=True, switch_account=switches)
        assert caller_of(secured, session).principal == f"User:{name}@example.com"


def test_the_command_in_the_error_completes_a_change_of_provider(keycloak, tmp_path):
    old, new = (Realm(keycloak, full_paths=FULL_PATHS) for _ in range(2))
    old.add_user("ann", "/shop")
    new.add_user("ann", "/shop")
    with cluster_for(old, tmp_path) as secured:
        former = log_in(secured, old, "ann")
        command_output(secured, "acl grant ann@example.com --read payroll")
    with cluster_for(new, tmp_path) as secured:
        command = re.search(r"`millstream (.*)`", failed_login(secured, new, "ann"))[1]
        command_output(secured, f"{command} --yes")
        assert may_read(secured, log_in(secured, new, "ann"), "payroll")
        assert "revoked" in rejection_of(secured, former)


def test_no_step_of_the_change_to_full_paths_lifts_a_denial(keycloak, tmp_path):
    realm = Realm(keycloak, full_paths=False)
    realm.add_user("ada", "/admins")
    realm.add_user("eve", "/shop/admins")
    realm.add_user("cal", "/shop", "/contractors")
    realm.add_user("dee", "/shop", "/shop/contractors")
    realm.add_user("absent", "/shop", "/contractors")
    steps = re.findall(r"^   millstream (.*)|^\d\. Turn \*Full group path\* on", MANUAL, re.M)
    with cluster_for(realm, tmp_path) as secured:
        command_output(secured, "acl grant Group:admins --admin")
        command_output(secured, "acl grant Group:shop --read 'logs.*'")
        command_output(secured, "acl grant '*' --read logs.cards")
        command_output(secured, "acl deny Group:contractors all --topic logs.cards")
        unintended = log_in(secured, realm, "eve")
        assert may_read(secured, unintended, "payroll")
        absent = log_in(secured, realm, "absent")
        for command in steps:
            if command:
                command_output(secured, f"{command} --yes" if "delete" in command else command)
            else:
                realm.turn_full_paths_on()
            assert may_read(secured, log_in(secured, realm, "ada"), "payroll"), command
            assert not may_read(secured, absent, "logs.cards"), command
            for contractor in ("cal", "dee"):
                session = log_in(secured, realm, contractor)
                assert may_read(secured, session, "logs.shop"), command
                assert not may_read(secured, session, "logs.cards"), command
        assert not may_read(secured, unintended, "payroll")
        assert not may_read(secured, log_in(secured, realm, "eve"), "payroll")
