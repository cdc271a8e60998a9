"""User names belong to accounts at the identity provider, and denials follow their aliases."""

from unittest.mock import Mock

import pytest

from millstream.v1 import security_service_pb2 as pb
from millstream_metadata.security.acl_index import AclIndex, allows
from millstream_metadata.security.aliases import Aliases
from millstream_metadata.security.log_topics import ClusterLogTopics
from millstream_metadata.security_records import ITEMS_MAX, changed, snapshot_of
from millstream_metadata.security_state import ProviderAccount, SecurityState
from millstream_protocol.errors import ServiceError
from millstream_protocol.v1.metadata_command_pb2 import AlertOwner, ChangeSecurity
from millstream_server.alerts.owners import owner_caller
from millstream_server.security.authentication.bindings import JwtBindings, binding_conflict
from millstream_server.security.authentication.jwt.claims import subjects_of
from millstream_server.security.serving.changes import NAMES_PER_REQUEST_MAX, unbinding
from millstream_server.security.single_sign_on.sessions import NAMES_PER_ACCOUNT_MAX, binding
from tests.security.secured import acl


def bound(state, name, subject="1"):
    return changed(state, binding(state, ProviderAccount(name, "issuer", subject, "Ann")))


STATE = bound(SecurityState(), "ann")


def test_a_snapshot_keeps_the_bound_names():
    assert changed(SecurityState(), snapshot_of(STATE)) == STATE


@pytest.mark.parametrize("subjects", [["1"], None])
def test_the_same_subject_at_another_issuer_is_another_account(subjects):
    assert binding_conflict(STATE, "ann", "issuer", subjects) == ""
    assert "unbind --issuer issuer" in binding_conflict(STATE, "ann", "other", subjects)


def test_the_second_of_two_racing_first_logins_fails():
    late = binding(SecurityState(), ProviderAccount("ann", "issuer", "2"))
    with pytest.raises(ServiceError, match="another account"):
        changed(STATE, late)


def test_the_names_of_one_account_are_limited():
    state = STATE
    for number in range(NAMES_PER_ACCOUNT_MAX - 1):
        state = bound(state, f"ann-{number}")
    assert bound(state, "ann") == state
    with pytest.raises(ServiceError, match="user unbind"):
        bound(state, "one-more")


def test_only_a_limited_number_of_bound_names_can_be_released():
    assert changed(STATE, unbinding(STATE, ["ann"] * NAMES_PER_REQUEST_MAX, 0)) == SecurityState()
    for names in ([], ["ann"] * (NAMES_PER_REQUEST_MAX + 1), ["ann", "unknown"]):
        with pytest.raises(ServiceError):
            unbinding(STATE, names, 0)


def test_a_rule_from_before_its_owners_first_login_fails_once_the_groups_are_gone():
    authorizer = Mock(**{"plane.image.security": STATE})
    with pytest.raises(ServiceError, match="user groups of the rule's owner"):
        owner_caller(AlertOwner(user="ann"), authorizer, 0)


@pytest.mark.parametrize(
    ("user", "has_provider", "is_allowed"),
    [
        ("RENÉ", True, False),
        ("rene\N{COMBINING ACUTE ACCENT}", True, False),
        ("\N{FULLWIDTH LATIN SMALL LETTER R}ené", True, False),
        ("rené\N{VARIATION SELECTOR-16}", True, False),
        ("rene", True, True),
        pytest.param("rené", True, True, id="a local user"),
        ("RENÉ", False, True),
    ],
)
def test_a_denial_covers_every_spelling_of_a_providers_user(user, has_provider, is_allowed):
    acls = [acl("*", "READ", "topic:*"), acl("René", "READ", "topic:pay*", deny=True)]
    state = changed(STATE, ChangeSecurity(acls=acls, tokens=[{"token": {"user": "rené"}}]))
    aliases = Aliases.of(state) if has_provider else None
    index = AclIndex(state.acls, ClusterLogTopics.of((), ()), aliases)
    question = f"User:{user}", "", pb.ACL_OPERATION_READ
    assert (
        allows(index.deciding_rule(*question, pb.ACL_RESOURCE_TYPE_TOPIC, "payroll")) == is_allowed
    )
    assert allows(index.deciding_rule_for_all(*question, "p*")) == is_allowed


def test_only_the_first_binding_revokes_a_names_sessions():
    session = ChangeSecurity(tokens=[{"token": {"user": "ann", "single_sign_on": True}}])
    assert not bound(changed(SecurityState(), session), "ann").tokens
    assert bound(changed(STATE, session), "ann").tokens


def test_a_released_name_has_no_groups():
    stored = {"name": "ann", "groups": ["shop"], "expires_at_ms": 9000}
    state = changed(STATE, ChangeSecurity(provider_users=[stored]))
    assert changed(state, unbinding(state, ["ann"], 1000)).current_groups("ann", 1000) is None


def test_a_jwt_with_a_permanent_name_may_have_a_pairwise_subject():
    subjects = subjects_of({"oid": "ann", "sub": "pairwise"}, Mock(principal_claim="oid"))
    assert JwtBindings("issuer").conflict(STATE, "ann", subjects) == ""


def test_at_the_limit_on_bound_names_only_new_names_are_rejected():
    others = [{"name": str(number)} for number in range(ITEMS_MAX - 1)]
    state = bound(changed(STATE, ChangeSecurity(provider_accounts=others)), "ann")
    with pytest.raises(ServiceError, match="user unbind"):
        bound(state, "bob", "2")
