"""The user groups with which a rule searches, and when its owner counts as deleted."""

from types import SimpleNamespace

import pytest

from millstream_metadata.security_state import ProviderUser, SecurityState, Token
from millstream_protocol.errors import ServiceError
from millstream_protocol.v1.metadata_command_pb2 import AlertOwner
from millstream_server.alerts.owners import expiry_warning, owner_caller
from millstream_server.runtime.rpc.access import UNRESTRICTED
from tests.fakes import metadata_images as images

LOCAL_OWNER = AlertOwner(user="ann", has_stored_credentials=True)


def groups_of(owner, security, now_ms=1):
    plane = SimpleNamespace(image=SimpleNamespace(security=security))
    authorizer = SimpleNamespace(plane=plane, access_of=lambda *_: UNRESTRICTED)
    return owner_caller(owner, authorizer, now_ms).groups


def tokens(single_sign_on):
    return {"id": Token("id", "ann", "", 0, 0, b"", single_sign_on)}


def test_a_session_does_not_revive_the_rules_of_a_deleted_local_user():
    assert not groups_of(LOCAL_OWNER, SecurityState(tokens=tokens(single_sign_on=False)))
    with pytest.raises(ServiceError, match="no longer has a password or a valid token"):
        groups_of(LOCAL_OWNER, SecurityState(tokens=tokens(single_sign_on=True)))


def test_an_older_rule_searches_with_the_groups_that_were_stored_later():
    owner = AlertOwner(user="ann")
    assert not groups_of(owner, SecurityState())
    stored = {"ann": ProviderUser("ann", frozenset({"guests"}), 0, 1000)}
    security = SecurityState(provider_users=stored, tokens=tokens(single_sign_on=False))
    assert groups_of(owner, security) == {"guests"}
    assert not groups_of(LOCAL_OWNER, security)
    assert "fails within 1 day" in expiry_warning(owner, security, 999)
    with pytest.raises(ServiceError, match="have expired"):
        groups_of(owner, security, 1000)


def test_unbinding_the_name_of_a_deleted_user_does_not_revive_an_older_rule():
    rule = {"rule": {"name": "errors"}, "owner": {"user": "ann"}}
    image = images.image_with(1)
    image = images.after(
        image,
        images.raise_version(image, 16),
        images.command(change_catalog={"revision": 1, "rules": [rule]}),
        images.command(change_security={"provider_accounts": [{"name": "ann"}]}),
        images.command(change_security={"removed_provider_accounts": ["ann"]}),
    )
    with pytest.raises(ServiceError, match="deleted with the user"):
        groups_of(image.catalog.rules["errors"].owner, image.security)


def image_after_the_removal_of_groups(metadata_version):
    rule = {"rule": {"name": "errors"}, "owner": {"user": "ann"}}
    user = {"name": "ann", "groups": ["contractors"], "expires_at_ms": 1000}
    image = images.image_with(1)
    return images.after(
        image,
        images.raise_version(image, metadata_version),
        images.command(change_catalog={"revision": 1, "rules": [rule]}),
        images.command(change_security={"provider_users": [user]}),
        images.command(change_security={"removed_provider_users": ["ann"]}),
    )


def test_removing_the_groups_of_an_unbound_user_does_not_revive_an_older_rule():
    image = image_after_the_removal_of_groups(16)
    with pytest.raises(ServiceError, match="after they expired"):
        groups_of(image.catalog.rules["errors"].owner, image.security)


def test_removing_groups_keeps_the_catalog_revision_that_older_releases_compute():
    assert image_after_the_removal_of_groups(15).catalog.revision == 1
