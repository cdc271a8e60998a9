"""`DescribePermissions` lists the operations that the caller may perform."""

import pytest
from structlog.testing import CapturingLogger

from millstream import Admin, InvalidRequestError, PermissionDeniedError
from millstream.testing import Cluster
from tests.security.secured import acl, secured_cluster


@pytest.fixture(scope="module")
def secured(tmp_path_factory):
    with secured_cluster(tmp_path_factory.mktemp("secured")) as running:
        yield running


def permissions_of(secured, token, **names):
    with Admin(bootstrap_servers=secured.addresses[0], token=token) as admin:
        return admin.describe_permissions(**names)


def test_permissions_follow_prefixes_implications_and_deny_rules(secured):
    token = secured.token("reader", ("READ", "topic:logs.*"), ("READ", "group:team"))
    secured.add_acls(acl("reader", "READ", "topic:logs.secret", deny=True))
    found = permissions_of(secured, token, topics=["logs.a", "logs.secret", "b"], groups=["g"])
    assert found.topics == {"logs.a": {"READ", "DESCRIBE"}, "logs.secret": {"DESCRIBE"}, "b": set()}
    assert found.any_topic == found.any_group == {"READ", "DESCRIBE"}
    assert (found.cluster, found.groups) == (set(), {"g": set()})


def test_missing_permissions_are_not_logged_as_denials(secured, monkeypatch):
    log = CapturingLogger()
    monkeypatch.setattr("millstream_server.security.audit._log", log)
    with Admin(bootstrap_servers=secured.addresses[0], token=secured.token("curious")) as admin:
        admin.describe_permissions(topics=["a"])
        with pytest.raises(PermissionDeniedError):
            admin.describe_topic_usage(["b"])
    actions = {one.kwargs["action"] for one in log.calls if one.kwargs.get("who") == "curious"}
    assert actions == {"DescribeTopicUsage"}


def test_a_permission_that_is_denied_for_a_wider_prefix_applies_to_no_topic(secured):
    token = secured.token("denied", ("WRITE", "topic:logs.app*"))
    secured.add_acls(acl("denied", "ALL", "topic:logs*", deny=True))
    assert permissions_of(secured, token).any_topic == set()


def test_create_on_the_cluster_applies_to_any_topic(secured):
    token = secured.token("creator", ("CREATE", "cluster"))
    assert permissions_of(secured, token).any_topic == {"CREATE"}


def test_too_many_names_are_rejected(secured):
    with pytest.raises(InvalidRequestError, match="groups: at most 1000"):
        permissions_of(secured, secured.admin_token, groups=["g"] * 1001)


def test_everything_is_allowed_unless_acls_are_enforced(secured, tmp_path):
    everything = permissions_of(secured, secured.admin_token, topics=["a"])
    assert everything.topics["a"] >= {"READ", "WRITE", "ALTER_CONFIGS"}
    with secured_cluster(tmp_path, config={"authorization.mode": "audit"}) as audited:
        assert permissions_of(audited, audited.token("nobody"), topics=["a"]) == everything
    with Cluster() as cluster, Admin(bootstrap_servers=cluster.bootstrap_servers) as admin:
        assert admin.describe_permissions(topics=["a"]) == everything
        assert admin.describe_caller().authentication_mode == "off"
