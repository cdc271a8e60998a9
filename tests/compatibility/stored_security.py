"""Stores a user, a token, ACLs, a quota, a user's groups and accounts, and reads them back."""

import base64

import grpc
from google.protobuf.json_format import MessageToDict

from millstream import Admin, AlertRule
from millstream.v1 import security_service_pb2 as pb
from tests.fakes.identity_provider import AUDIENCE, Signer, jwks_of
from tests.security.secured import Client, acl, error_from
from tests.security.sign_on import finish_request

_USER, _PASSWORD = "kept", "pässword"
_SIGNER = Signer("stored")


def jwt_settings(folder, provider):
    """Return the settings of a node on which ``store_security`` can log in with a JWT, and at
    a ``ScriptedProvider``."""
    folder.mkdir(parents=True, exist_ok=True)
    (folder / "jwks.json").write_bytes(jwks_of(_SIGNER.jwk))
    return {
        "authentication_mode": "optional",
        "jwt_jwks_file": str(folder / "jwks.json"),
        "jwt_issuer": provider.issuer,
        "sso_client_id": "stored",
        "console_enable": True,
        "jwt_audience": AUDIENCE,
        "jwt_groups_claim": "groups",
    }


def _store_user_groups(address, provider):
    """Storing a rule with a JWT also stores the owner's groups, which outlive the rule."""
    token = _SIGNER.sign(iss=provider.issuer, sub="member", groups=["/Läden/Shop Team", "b"])
    with Admin(bootstrap_servers=address, token=token) as admin:
        admin.apply_alerts([AlertRule("of-a-member", "plain", above=1_000_000)])
        admin.delete_alert("of-a-member")


def _store_suspended_account(login, provider):
    login.FinishLogin(finish_request(login, provider, "bound"))
    without_groups = finish_request(login, provider, "bound", groups=None)
    assert error_from(lambda: login.FinishLogin(without_groups))


def store_security(address, stored, provider):
    _store_user_groups(address, provider)
    with grpc.insecure_channel(address) as channel:
        _store_suspended_account(Client(channel).login, provider)
        security = Client(channel).security
        security.AlterUser(pb.AlterUserRequest(name=_USER, password=_PASSWORD))
        token = security.CreateToken(pb.CreateTokenRequest(user=_USER, description="ü")).secret
        rules = [acl(_USER, "READ", "topic:l*"), acl("*", "ALL", "group:g", deny=True, host="::1")]
        rules.append(acl(_USER, "WRITE", "transactional_id:t*"))
        rules.append(acl(_USER, "DESCRIBE", "topic:@logs"))
        rules.append(acl("Group:/Läden/Shop Team", "READ", "topic:l*"))
        security.CreateAcls(pb.CreateAclsRequest(acls=rules))
        security.CreateToken(pb.CreateTokenRequest(user="deleted"))
        of_deleted = [acl("deleted", "READ", "topic:l*", deny=deny) for deny in (False, True)]
        security.CreateAcls(pb.CreateAclsRequest(acls=of_deleted))
        security.DeleteUser(pb.DeleteUserRequest(name="deleted"))
        assert security.ListUsers(pb.ListUsersRequest()).local_names == ["deleted"]
        entity = pb.QuotaEntity(user=_USER)
        security.AlterQuotas(pb.AlterQuotasRequest(entity=entity, set={"request_rate": 1000.5}))
        stored["security"] = {"token": token, "listings": _listings(security)}


def check_security(address, stored):
    """The node must have authentication.mode=optional."""
    password = base64.b64encode(f"{_USER}:{_PASSWORD}".encode()).decode()
    with grpc.insecure_channel(address) as channel:
        security = Client(channel).security
        assert _listings(security) == stored["listings"]
        for header in (f"Basic {password}", f"Bearer {stored['token']}"):
            found = security.DescribeCaller(pb.DescribeCallerRequest(), [("authorization", header)])
            assert found.principal == f"User:{_USER}"


def _listings(security):
    responses = (
        security.ListUsers(pb.ListUsersRequest()),
        security.ListTokens(pb.ListTokensRequest()),
        security.ListAcls(pb.ListAclsRequest()),
        security.ListQuotas(pb.ListQuotasRequest()),
    )
    return list(map(MessageToDict, responses))
