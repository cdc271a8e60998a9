"""Requests about ACLs are answered as by a Kafka broker without an authorizer."""

import pytest


@pytest.mark.parametrize("version", [1, 3])
def test_every_acl_request_gets_security_disabled(admin, version):
    results = [
        admin.ask("describe_acls", version),
        *admin.ask("create_acls", version, creations=[{}, {}]).results,
        *admin.ask("delete_acls", version, filters=[{}, {}]).filter_results,
    ]
    assert [one.error_code.name for one in results] == ["security_disabled"] * 5
